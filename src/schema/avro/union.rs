//! The JSON of a union is that of its branch. Where two branches look alike, `@type` names the branch.

use super::{Kind, Logical, Type};
use crate::input::{Json, Node};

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
    pub fn of_type(branch: &Type) -> Shape {
        match (&branch.kind, branch.logical) {
            (Kind::Null, _) => Shape::Null,
            (Kind::Boolean, _) => Shape::Boolean,
            (Kind::Int | Kind::Long, None) | (_, Some(Logical::Decimal { scale: 0, .. })) => Shape::Integer,
            (Kind::Float | Kind::Double, _) | (_, Some(Logical::Decimal { .. } | Logical::BigDecimal)) => {
                Shape::Fraction
            }
            (Kind::Array(_), _) => Shape::Array,
            (Kind::Record(_) | Kind::Map(_), _) | (_, Some(Logical::Duration)) => Shape::Object,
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
pub(super) fn is_preferred(branch: &Type) -> bool {
    branch.logical.is_none() && matches!(branch.kind, Kind::Long | Kind::Double | Kind::String | Kind::Map(_))
}

/// How many branches of a union have each shape.
#[derive(Default)]
pub(super) struct Shapes {
    counts: [usize; Shape::Object as usize + 1],
    /// Dates and times are printed as strings, but accept integers too.
    has_int_or_long: bool,
}

impl Shapes {
    pub fn count<'a>(branches: impl Iterator<Item = &'a Type>) -> Shapes {
        let mut shapes = Shapes::default();
        for branch in branches {
            shapes.counts[Shape::of_type(branch) as usize] += 1;
            shapes.has_int_or_long |= matches!(branch.kind, Kind::Int | Kind::Long);
        }
        shapes
    }

    /// Whether the value at the start of `input` needs `@type`.
    pub fn is_ambiguous(&self, branch: &Type, input: &[u8]) -> bool {
        let count = |shape| self.counts[shape as usize];
        // NaN and the infinities are strings.
        let is_string = match branch.kind {
            Kind::Float => input.first_chunk().is_some_and(|it| !f32::from_le_bytes(*it).is_finite()),
            Kind::Double => input.first_chunk().is_some_and(|it| !f64::from_le_bytes(*it).is_finite()),
            _ => false,
        };
        (count(Shape::of_type(branch)) > 1 && !is_preferred(branch))
            || (is_string && count(Shape::String) > 0)
            || (branch.logical == Some(Logical::BigDecimal)
                && (self.has_int_or_long || count(Shape::Integer) > 0))
    }
}
