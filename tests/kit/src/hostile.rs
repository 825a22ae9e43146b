//! Invents messages of any type as a hacked machine would send them. It follows the type's own `Deserialize`, so a new
//! field gets the hostile text without a change here.

#![expect(
    clippy::arithmetic_side_effects,
    clippy::indexing_slicing,
    reason = "it counts its own choices"
)]

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde::de::value::Error;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer as _, Visitor,
};

/// Line breaks, quotes, a command and terminal codes. Each dangerous part has [`MARK`] behind it.
pub const TEXT: &str =
    "a\nMARK\rMARK\u{1b}[2JMARK\u{9b}MARK\u{202e}MARK'\" ; $(MARK) `MARK` <MARK>";

/// The word that shows where [`TEXT`] has arrived.
pub const MARK: &str = "MARK";

/// Returns whether a printed text has a hidden character of [`TEXT`], or a line that begins inside it.
#[must_use]
pub fn is_raw(printed: &str) -> bool {
    printed.contains(['\r', '\u{1b}', '\u{9b}', '\u{202e}'])
        || printed
            .lines()
            .any(|line| line.trim_start().starts_with(MARK))
}

/// Creates messages from a seed.
#[derive(Debug, Default)]
pub struct Inventor {
    /// The texts to try in each field, in this order. Fields with a checked type take one of the later ones.
    pub texts: Vec<String>,
    /// The same for fields with bytes.
    pub bytes: Vec<Vec<u8>>,
    /// The fields that get an empty text.
    pub spared: &'static [&'static str],
    /// Whether the message is JSON.
    pub is_json: bool,
}

/// One attempt.
struct Source<'a> {
    inventor: &'a Inventor,
    seed: u64,
    /// For each choice so far, how often it has failed.
    failures: Vec<usize>,
    position: usize,
    field: &'static str,
}

impl Inventor {
    /// Returns a message, unless this seed leads to a field that takes none of the values.
    #[must_use]
    pub fn invent<T: DeserializeOwned>(&self, seed: u64) -> Option<T> {
        let mut source = Source {
            inventor: self,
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
    /// Returns how often the next choice has failed.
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
        let texts = &self.inventor.texts;
        let text = &texts[self.next() % texts.len()];
        if self.inventor.spared.contains(&self.field) {
            String::new()
        } else {
            text.clone()
        }
    }
}

/// The fields of a struct, or the items of a list or map.
struct Items<'a, 'b>(&'a mut Source<'b>, std::vec::IntoIter<&'static str>);

impl<'a, 'b> Items<'a, 'b> {
    fn count(source: &'a mut Source<'b>, count: usize) -> Self {
        let fields = vec![source.field; count].into_iter();
        Self(source, fields)
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(field) = self.1.next() else {
            return Ok(None);
        };
        self.0.field = field;
        seed.deserialize(&mut *self.0).map(Some)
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
        seed.deserialize(&mut *self.0)
    }
}

/// The number of a variant.
struct Variant<'a, 'b>(&'a mut Source<'b>, usize, &'static [&'static str]);

impl<'de> de::EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        self.0.field = self.2[self.1];
        Ok((seed.deserialize(self.0.field.into_deserializer())?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.0)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_tuple(count, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_struct("", fields, visitor)
    }
}

macro_rules! answers {
    ($self:ident, $visitor:ident; $($($method:ident)+ => $answer:expr;)+) => {$($(
        fn $method<V: Visitor<'de>>($self, $visitor: V) -> Result<V::Value, Error> {
            $answer
        }
    )+)+};
}

impl<'de> Deserializer<'de> for &mut Source<'_> {
    type Error = Error;

    answers! { self, visitor;
        deserialize_bool => visitor.visit_bool(self.random(2) == 1);
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_i8 deserialize_i16 deserialize_i32
            deserialize_i64 deserialize_f32 deserialize_f64 => visitor.visit_u8([1, 2, 3, 0, 19][self.next() % 5]);
        deserialize_str deserialize_string deserialize_char deserialize_identifier deserialize_any
            deserialize_ignored_any => visitor.visit_string(self.text());
        deserialize_bytes deserialize_byte_buf => visitor.visit_bytes(&self.inventor.bytes[self.next() % self.inventor.bytes.len()]);
        deserialize_option => if self.random(8) == 0 { visitor.visit_none() } else { visitor.visit_some(self) };
        deserialize_unit => visitor.visit_unit();
        deserialize_seq => { let count = usize::from(self.random(8) > 0); visitor.visit_seq(Items::count(self, count)) };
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
        visitor.visit_seq(Items(self, Vec::from(fields).into_iter()))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let number = self.random(variants.len());
        visitor.visit_enum(Variant(self, number, variants))
    }

    fn is_human_readable(&self) -> bool {
        self.inventor.is_json
    }
}
