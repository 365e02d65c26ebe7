//! The broker's side of the control plane: its lifecycle, and what it reports to the controller.

pub(super) mod health;
pub(super) mod heart;
pub(super) mod heartbeat;
pub(super) mod life;
pub(super) mod lifecycle;
pub(super) mod links;
pub(super) mod load;
pub(super) mod load_reports;
pub(super) mod recently_fenced;
pub(super) mod rejections;
