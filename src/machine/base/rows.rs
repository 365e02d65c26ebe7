//! Counts the rows of the machines' decision tables, so that a simulator can report those that no seed reaches. Rows are
//! counted only in builds with debug assertions or the feature `mutants`.

/// A table's name, and the label of one of its rows.
pub type Row = (&'static str, &'static str);

thread_local! {
    static MET: std::cell::RefCell<std::collections::BTreeMap<Row, u64>> = std::cell::RefCell::default();
}

/// This thread has met a row.
#[inline(always)]
pub(crate) fn met(row: Row) {
    if ringlog_storage::mutant::ENABLED {
        MET.with_borrow_mut(|met| *met.entry(row).or_default() += 1);
    }
}

/// How often this thread has met each row since it asked last.
#[must_use]
pub fn take() -> std::collections::BTreeMap<Row, u64> {
    MET.take()
}
