//! The planner's goals. Each changes the model, and is called in the order of `plan.rs`.

pub(super) mod counts;
pub(super) mod disk;
pub(super) mod leader_racks;
pub(super) mod leaders;
pub(super) mod load;
pub(super) mod repair;
mod topic_leaders;
mod topic_replicas;

/// The item with the lowest key, and of equal ones the first. Keys are never NaN.
pub(super) fn lowest<T, K: PartialOrd>(
    items: impl IntoIterator<Item = T>,
    mut key: impl FnMut(&T) -> K,
) -> Option<T> {
    let keyed = items.into_iter().map(|item| (key(&item), item));
    keyed.reduce(|best, next| if next.0 < best.0 { next } else { best }).map(|(_, item)| item)
}
