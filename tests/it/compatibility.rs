//! What the released commit wrote and offered still works.
