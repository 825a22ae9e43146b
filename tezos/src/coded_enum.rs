//! Enums whose variants have a name for people and a code for stored bytes.
//!
//! The codes are written by hand, so that sorting the variants does not change stored bytes.

/// Declares an enum whose variants have a code and a name. It implements `Display`, `FromStr` and
/// serde (the name in text formats, the code in binary ones).
macro_rules! coded_enum {
    (
        $(#[$meta:meta])*
        pub enum $type:ident as $what:literal known $known:literal {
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

            /// Returns the name.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// Returns the code in stored bytes. It never changes.
            pub const fn code(self) -> u8 {
                match self { $(Self::$variant => $code,)+ }
            }

            /// Returns the variant with this code.
            ///
            /// # Errors
            /// Returns an error if there is none.
            pub const fn from_code(code: u8) -> Result<Self, $crate::ParseError> {
                match code {
                    $($code => Ok(Self::$variant),)+
                    _ => Err($crate::ParseError::UnknownCode { what: $what, code }),
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                out.pad(self.name())
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::ParseError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                match $crate::typed::trim(text) {
                    $($name => Ok(Self::$variant),)+
                    _ => Err($crate::ParseError::UnknownName { what: $what, known: $known }),
                }
            }
        }

        impl $crate::text_and_binary::TextAndBinary for $type {
            const WHAT: &'static str = $what;

            fn to_binary(&self) -> Vec<u8> {
                vec![self.code()]
            }

            fn from_binary(bytes: &[u8]) -> Result<Self, $crate::ParseError> {
                let [code] = $crate::text_and_binary::exactly($what, bytes)?;
                Self::from_code(code)
            }
        }

        $crate::text_and_binary::serde_in_two_forms!($type);
    };
}

pub(crate) use coded_enum;
