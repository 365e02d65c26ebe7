//! Declares settings. One row gives the option, and the field that holds its parsed value:
//!
//! ```text
//! new("num.partitions", Int, "1", "Help text.").at_least(1) => num_partitions: i32,
//! new("retention.ms", Long, "-1", "Help text.") => retention_ms: Option<u64> = Value::limit,
//! new("preallocate", Boolean, "false", "Help text.").no_effect(),
//! ```
//!
//! The field's type chooses the parser, unless the row names a function of [`Value`]. The row's bounds must fit that type.

use super::layers::{Layers, TopicLayers};
use super::option::{parse_bool, split_list};
use crate::cluster::security::overrides::{self, Override};

/// Generates a table of options, a struct with their fields, and the function that resolves it. The struct may also embed
/// those of other tables. For each field, an associated function of the same name resolves that field alone.
macro_rules! settings {
    (@parse $value:ident) => { $value.get() };
    (@parse $value:ident $parse:expr) => { $value.parse_with($parse) };
    (
        $(#[$table_meta:meta])* $table_vis:vis const $table:ident;
        $(#[$meta:meta])* $vis:vis struct $name:ident { $($part:ident: $part_type:ty),* }
        $resolve_vis:vis fn $resolve:ident($layers:ty);
        $($option:expr $(=> $field:ident: $type:ty $(= $parse:expr)?)?,)*
    ) => {
        $(#[$table_meta])*
        $table_vis const $table: &[OptionDef] = &[$($option),*];

        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        $vis struct $name {
            $($(pub $field: $type,)?)*
            $(pub $part: $part_type,)*
        }

        impl $name {
            /// Parses every field. Call it when settings change, and not for a request.
            #[must_use]
            $resolve_vis fn $resolve(layers: $layers) -> $name {
                $name {
                    $($($field: $name::$field(layers),)?)*
                    $($part: <$part_type>::resolve(layers),)*
                }
            }

            $($(pub(super) fn $field(layers: $layers) -> $type {
                let value = $crate::cluster::config::table::Value { name: const { $option.name }, layers };
                settings!(@parse value $($parse)?)
            })?)*
        }
    };
}
pub(super) use settings;

/// The layers of a broker or of a topic.
pub(super) trait Lookup: Copy {
    /// The value in effect, which may be the default.
    fn text(&self, name: &str) -> Option<&str>;
    /// The same for a number, which may be set in another unit.
    fn number(&self, name: &'static str) -> i64;
    fn is_set(&self, name: &str) -> bool;
}

impl Lookup for Layers<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        Layers::text(self, name)
    }

    fn number(&self, name: &'static str) -> i64 {
        Layers::number(self, name)
    }

    fn is_set(&self, name: &str) -> bool {
        Layers::is_set(self, name)
    }
}

impl Lookup for TopicLayers<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        TopicLayers::text(self, name)
    }

    fn number(&self, name: &'static str) -> i64 {
        TopicLayers::number(self, name)
    }

    fn is_set(&self, name: &str) -> bool {
        self.set(name).is_some()
    }
}

/// The validated value of one setting.
#[derive(Clone, Copy)]
pub(super) struct Value<L> {
    pub name: &'static str,
    /// For a field that also depends on other settings.
    pub layers: L,
}

impl<L: Lookup> Value<L> {
    pub fn get<T: FromValue>(self) -> T {
        T::from_value(self)
    }

    pub fn parse_with<T>(self, parse: fn(Self) -> T) -> T {
        parse(self)
    }

    pub fn text(&self) -> Option<&str> {
        self.layers.text(self.name)
    }

    /// Whether any layer sets it.
    pub fn is_set(self) -> bool {
        self.layers.is_set(self.name)
    }

    /// Whether it is this word, or a list with it.
    pub fn has(self, word: &str) -> bool {
        self.text().is_some_and(|list| split_list(list).any(|each| each == word))
    }

    /// The entries of a list of `host:count`.
    pub fn overrides(self) -> Vec<Override> {
        split_list(self.text().unwrap_or("")).filter_map(overrides::parse).collect()
    }

    /// `None` for a negative number.
    pub fn limit(self) -> Option<u64> {
        u64::try_from(self.get::<i64>()).ok()
    }

    /// `None` for 0 and below.
    pub fn positive(self) -> Option<u64> {
        self.limit().filter(|number| *number > 0)
    }

    /// `None` for the largest number, by which Kafka means no limit.
    pub fn below_max(self) -> Option<u64> {
        self.limit().filter(|number| *number < i64::MAX as u64)
    }
}

/// The type of a field that needs no parser in its row.
pub(super) trait FromValue {
    fn from_value(value: Value<impl Lookup>) -> Self;
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl FromValue for $type {
            fn from_value(value: Value<impl Lookup>) -> $type {
                <$type>::try_from(value.layers.number(value.name)).expect("the row's bounds fit its field")
            }
        }
    )*};
}
integers!(i16, i32, i64, u32, u64, usize);

impl FromValue for bool {
    fn from_value(value: Value<impl Lookup>) -> bool {
        value.text().and_then(parse_bool).expect("the value passed its check")
    }
}

impl FromValue for f64 {
    fn from_value(value: Value<impl Lookup>) -> f64 {
        value.text().and_then(|text| text.parse().ok()).expect("the value passed its check")
    }
}

impl FromValue for String {
    fn from_value(value: Value<impl Lookup>) -> String {
        value.text().expect("the option has a default").to_owned()
    }
}

/// For a setting without a default.
impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: Value<impl Lookup>) -> Option<T> {
        value.text().map(|_| value.get())
    }
}
