//! Large batches, and batches that expand a lot.
