//! A macro for enums that are written as a name in text and as a one-byte code in stored data.
//!
//! The codes are explicit, because they are stored. Declare the variants in the order of their
//! codes: `ALL` and `Ord` follow the declaration, and `Ord` determines the order of stored sets and
//! maps.

/// Declares an enum whose variants have the form `Variant = code "name"`, and implements `Display`,
/// `FromStr` and the serde traits for it.
///
/// Parse errors refer to the type as `$label`, and offer `$known` as the list of valid names.
macro_rules! coded_enum {
    (
        $(#[$meta:meta])*
        pub enum $type:ident as $label:literal known $known:literal {
            $($(#[$variant_meta:meta])* $variant:ident = $code:literal $name:literal,)+
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum $type {
            $($(#[$variant_meta])* $variant,)+
        }

        impl $type {
            /// All variants, in the order of their codes.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the name used in configuration, JSON and messages.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// Returns the stable code used in binary formats.
            pub const fn code(self) -> u8 {
                match self { $(Self::$variant => $code,)+ }
            }

            /// Returns the variant with this code.
            ///
            /// # Errors
            /// Returns an error if the code is unknown.
            pub const fn from_code(code: u8) -> Result<Self, $crate::ParseError> {
                match code {
                    $($code => Ok(Self::$variant),)+
                    _ => Err($crate::ParseError::UnknownCode { what: $label, code }),
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::ParseError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                match $crate::user_input::trim(text) {
                    $($name => Ok(Self::$variant),)+
                    _ => Err($crate::ParseError::UnknownName { what: $label, known: $known }),
                }
            }
        }

        impl $crate::encoding::TextAndBinary for $type {
            const NAME: &'static str = $label;

            fn to_binary(&self) -> Vec<u8> {
                vec![self.code()]
            }

            fn from_binary(bytes: &[u8]) -> Result<Self, $crate::ParseError> {
                let [code] = $crate::encoding::exact_array($label, bytes)?;
                Self::from_code(code)
            }
        }

        $crate::encoding::impl_serde!($type);
    };
}

pub(crate) use coded_enum;
