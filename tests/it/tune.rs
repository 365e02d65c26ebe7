//! `ringlog tune` against a fake `/sys` and `/proc`.
