//! Generates the messages that a compromised node might send.
//!
//! The generator is a serde `Deserializer` that makes up a value whenever a type asks for one, so
//! new fields receive hostile text without any change here.

#![expect(clippy::arithmetic_side_effects, reason = "a panic only fails a test")]

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde::de::value::Error;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer as _, Visitor,
};

/// Line breaks, quotes, shell substitutions and terminal escapes, each tagged with [`MARK`].
pub const TEXT: &str =
    "a\nMARK\rMARK\u{1b}[2JMARK\u{9b}MARK\u{202e}MARK'\" ; $(MARK) `MARK` <MARK>";

/// Makes [`TEXT`] recognizable in output, even after escaping.
pub const MARK: &str = "MARK";

/// Returns whether a control character or line break from [`TEXT`] was printed unescaped.
#[must_use]
pub fn is_unescaped(printed: &str) -> bool {
    printed.contains(['\r', '\u{1b}', '\u{9b}', '\u{202e}'])
        || printed
            .lines()
            .any(|line| line.trim_start().starts_with(MARK))
}

/// Creates messages from a seed.
#[derive(Debug, Default)]
pub struct MessageGenerator {
    /// The strings to try in each field, in order. Later ones are fallbacks for validated types.
    pub texts: Vec<String>,
    /// Like `texts`, for byte strings.
    pub bytes: Vec<Vec<u8>>,
    /// The names of string fields to leave empty.
    pub spared: &'static [&'static str],
    /// Whether the message is JSON.
    pub is_json: bool,
}

/// The deserializer. It replays the same sequence of choices on each attempt, except for those that
/// the type has rejected.
struct Source<'a> {
    generator: &'a MessageGenerator,
    seed: u64,
    /// For each choice so far, how often it has failed.
    failures: Vec<usize>,
    position: usize,
    field: &'static str,
}

impl MessageGenerator {
    /// Returns a message, or `None` if this seed leads to a field that rejects every candidate.
    #[must_use]
    pub fn generate<T: DeserializeOwned>(&self, seed: u64) -> Option<T> {
        let mut source = Source {
            generator: self,
            seed,
            failures: Vec::new(),
            position: 0,
            field: "",
        };

        loop {
            source.position = 0;
            if let Ok(message) = T::deserialize(&mut source) {
                return Some(message);
            }

            // Assume that the most recent choice was rejected, and try its next candidate.
            source.failures.truncate(source.position);
            let last = source.failures.last_mut()?;
            *last += 1;
            if *last > self.texts.len() + self.bytes.len() + 8 {
                return None;
            }
        }
    }
}

impl Source<'_> {
    /// Advances to the next choice, and returns how often it has been rejected.
    fn next(&mut self) -> usize {
        self.position += 1;
        self.failures
            .resize(self.failures.len().max(self.position), 0);
        self.failures[self.position - 1]
    }

    fn random(&mut self, count: usize) -> usize {
        let mut hasher = DefaultHasher::new();
        (self.seed, self.position).hash(&mut hasher);
        (usize::from(hasher.finish().to_le_bytes()[0]) + self.next()) % count
    }

    fn text(&mut self) -> String {
        let texts = &self.generator.texts;
        let text = &texts[self.next() % texts.len()];
        if self.generator.spared.contains(&self.field) {
            String::new()
        } else {
            text.clone()
        }
    }
}

/// The fields of a struct, or the items of a list or map.
struct Items<'a, 'b> {
    source: &'a mut Source<'b>,
    fields: std::vec::IntoIter<&'static str>,
}

impl<'a, 'b> Items<'a, 'b> {
    fn count(source: &'a mut Source<'b>, count: usize) -> Self {
        let fields = vec![source.field; count].into_iter();
        Self { source, fields }
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(field) = self.fields.next() else {
            return Ok(None);
        };
        self.source.field = field;
        seed.deserialize(&mut *self.source).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.source)
    }
}

/// The variant that was chosen for an enum.
struct Variant<'a, 'b> {
    source: &'a mut Source<'b>,
    name: &'static str,
}

impl<'de> de::EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        self.source.field = self.name;
        Ok((seed.deserialize(self.name.into_deserializer())?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.source)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.source.deserialize_tuple(count, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.source.deserialize_struct("", fields, visitor)
    }
}

/// Implements each group of `Deserializer` methods with the given expression.
macro_rules! deserialize_with {
    ($self:ident, $visitor:ident; $($($method:ident)+ => $answer:expr;)+) => {$($(
        fn $method<V: Visitor<'de>>($self, $visitor: V) -> Result<V::Value, Error> {
            $answer
        }
    )+)+};
}

impl<'de> Deserializer<'de> for &mut Source<'_> {
    type Error = Error;

    deserialize_with! { self, visitor;
        deserialize_bool => visitor.visit_bool(self.random(2) == 1);

        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_f32 deserialize_f64 => visitor.visit_u8([1, 2, 3, 0, 19][self.next() % 5]);

        deserialize_str deserialize_string deserialize_char deserialize_identifier
        deserialize_any deserialize_ignored_any => visitor.visit_string(self.text());

        deserialize_bytes deserialize_byte_buf => {
            let index = self.next() % self.generator.bytes.len();
            visitor.visit_bytes(&self.generator.bytes[index])
        };

        deserialize_option => if self.random(8) == 0 {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        };

        deserialize_unit => visitor.visit_unit();

        deserialize_seq => {
            let count = usize::from(self.random(8) > 0);
            visitor.visit_seq(Items::count(self, count))
        };

        deserialize_map => visitor.visit_map(Items::count(self, 1));
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Items::count(self, count))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(count, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Items {
            source: self,
            fields: Vec::from(fields).into_iter(),
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = variants[self.random(variants.len())];
        visitor.visit_enum(Variant { source: self, name })
    }

    fn is_human_readable(&self) -> bool {
        self.generator.is_json
    }
}
