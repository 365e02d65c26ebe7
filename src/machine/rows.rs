//! Which rows of the machines' decision tables were met, for the simulators: a row that none of their seeds meets is shown by
//! none. They are counted only with the feature `mutants`, which only the tests enable; without it the compiler drops all this.

/// A table's name, and the label of one of its rows.
pub type Row = (&'static str, &'static str);

#[cfg(feature = "mutants")]
thread_local! {
    static MET: std::cell::RefCell<std::collections::BTreeMap<Row, u64>> = std::cell::RefCell::default();
}

/// This thread has met a row.
#[cfg_attr(not(feature = "mutants"), expect(unused_variables, reason = "nothing is counted"))]
pub(super) fn met(row: Row) {
    #[cfg(feature = "mutants")]
    MET.with_borrow_mut(|met| *met.entry(row).or_default() += 1);
}

/// How often this thread has met each row since it asked last.
#[cfg(feature = "mutants")]
#[must_use]
pub fn take() -> std::collections::BTreeMap<Row, u64> {
    MET.take()
}
