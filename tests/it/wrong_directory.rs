//! A start on the wrong data directory does not lock out the right one.
