//! The JSON of a union is that of its branch. Where two branches look alike, `@type` names the branch.

use apache_avro::schema::{InnerDecimalSchema, Schema, UuidSchema};

use crate::schema::input::{Json, Node};

/// What JSON alone can tell apart.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Null,
    Boolean,
    Integer,
    Fraction,
    String,
    Array,
    Object,
}

impl Shape {
    pub fn of_schema(schema: &Schema) -> Shape {
        match schema {
            Schema::Null => Shape::Null,
            Schema::Boolean => Shape::Boolean,
            Schema::Int | Schema::Long => Shape::Integer,
            Schema::Decimal(decimal) if decimal.scale == 0 => Shape::Integer,
            Schema::Float | Schema::Double | Schema::Decimal(_) | Schema::BigDecimal => Shape::Fraction,
            Schema::Array(_) => Shape::Array,
            Schema::Record(_) | Schema::Map(_) | Schema::Duration(_) => Shape::Object,
            _ => Shape::String,
        }
    }

    pub fn of_json(json: &Json) -> Shape {
        match json.node {
            Node::Null => Shape::Null,
            Node::Bool(_) => Shape::Boolean,
            Node::Number if json.text.contains(['.', 'e', 'E']) => Shape::Fraction,
            Node::Number => Shape::Integer,
            Node::String(_) => Shape::String,
            Node::Array(_) => Shape::Array,
            Node::Object(_) => Shape::Object,
        }
    }
}

/// Whether a value of this type's shape selects this type unless it has `@type`.
pub(super) fn is_preferred(schema: &Schema) -> bool {
    matches!(schema, Schema::Long | Schema::Double | Schema::String | Schema::Map(_))
}

/// How many branches of a union have each shape.
#[derive(Default)]
pub(super) struct Shapes {
    counts: [usize; Shape::Object as usize + 1],
    /// Dates and times are printed as strings, but accept integers too.
    has_int_or_long: bool,
}

impl Shapes {
    pub fn count<'a>(branches: impl Iterator<Item = &'a Schema>) -> Shapes {
        let mut shapes = Shapes::default();
        for branch in branches {
            shapes.counts[Shape::of_schema(branch) as usize] += 1;
            shapes.has_int_or_long |= matches!(branch_name(branch), "int" | "long");
        }
        shapes
    }

    /// Whether the value at the start of `input` needs `@type`.
    pub fn is_ambiguous(&self, branch: &Schema, input: &[u8]) -> bool {
        let count = |shape| self.counts[shape as usize];
        // NaN and the infinities are strings.
        let is_string = match branch {
            Schema::Float => input.first_chunk().is_some_and(|it| !f32::from_le_bytes(*it).is_finite()),
            Schema::Double => input.first_chunk().is_some_and(|it| !f64::from_le_bytes(*it).is_finite()),
            _ => false,
        };
        (count(Shape::of_schema(branch)) > 1 && !is_preferred(branch))
            || (is_string && count(Shape::String) > 0)
            || (matches!(branch, Schema::BigDecimal) && (self.has_int_or_long || count(Shape::Integer) > 0))
    }
}

/// The name of a branch, as in Avro's JSON encoding.
pub(super) fn branch_name(schema: &Schema) -> &str {
    match schema {
        Schema::Null => "null",
        Schema::Boolean => "boolean",
        Schema::Int | Schema::Date | Schema::TimeMillis => "int",
        Schema::Float => "float",
        Schema::Double => "double",
        Schema::String | Schema::Uuid(UuidSchema::String) => "string",
        Schema::Bytes | Schema::BigDecimal | Schema::Uuid(UuidSchema::Bytes) => "bytes",
        Schema::Decimal(decimal) if matches!(decimal.inner, InnerDecimalSchema::Bytes) => "bytes",
        Schema::Array(_) => "array",
        Schema::Map(_) => "map",
        _ => schema.name().map_or("long", AsRef::as_ref),
    }
}
