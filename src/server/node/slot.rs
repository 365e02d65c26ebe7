//! A shared value that an embedding program may own.

use std::ops::Deref;
use std::sync::Arc;

/// A value of the shared state that is also a public field of the released `Node`. A program that runs the executors itself
/// reads and writes those fields, so the broker must use them in place. New state needs no slot.
pub(crate) enum Slot<T> {
    Owned(T),
    Borrowed(Box<dyn Deref<Target = T> + Send + Sync>),
}

/// A field of a value that is kept alive.
struct Field<O, T> {
    owner: Arc<O>,
    get: fn(&O) -> &T,
}

impl<O, T> Deref for Field<O, T> {
    type Target = T;

    fn deref(&self) -> &T {
        (self.get)(&self.owner)
    }
}

impl<T: 'static> Slot<T> {
    pub(super) fn borrowed<O: Send + Sync + 'static>(owner: &Arc<O>, get: fn(&O) -> &T) -> Slot<T> {
        Slot::Borrowed(Box::new(Field { owner: Arc::clone(owner), get }))
    }
}

impl<T> From<T> for Slot<T> {
    fn from(value: T) -> Slot<T> {
        Slot::Owned(value)
    }
}

impl<T: Default> Default for Slot<T> {
    fn default() -> Slot<T> {
        Slot::Owned(T::default())
    }
}

impl<T> Deref for Slot<T> {
    type Target = T;

    fn deref(&self) -> &T {
        match self {
            Slot::Owned(value) => value,
            Slot::Borrowed(field) => field,
        }
    }
}
