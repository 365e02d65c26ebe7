//! The disk goal: a disk over its limit loses replicas until it is [`DISK_MARGIN`] lower, or no other disk has room.

use super::repair::best_target;
use crate::cluster::metadata::balancing::Reason;
use crate::control_plane::balance::model::{DISK_MARGIN, Freedom, Model};
use crate::control_plane::balance::plan::Overloaded;
use std::cmp::Reverse;

pub(in crate::control_plane::balance) fn relieve(model: &mut Model<'_>, overloaded: &mut Overloaded) {
    let limit = model.disk_limit();
    for node in &mut model.nodes {
        let was_overloaded = overloaded.remove(&(Reason::Disk, node.id));
        node.is_being_relieved = node.evacuation.is_none() && (was_overloaded || node.disk_usage(0) > limit);
    }
    for from in 0..model.nodes.len() {
        if !model.nodes[from].is_being_relieved {
            continue;
        }
        let has_moved = relieve_one(model, from);
        let (situation, node) = (model.situation, &mut model.nodes[from]);
        // Its usage is only an estimate until the replicas that leave are deleted.
        let is_in_progress = has_moved
            || situation.brokers[&node.id].deleting_bytes > 0
            || situation.image.moving().any(|(_, partition)| partition.removing.contains(&node.id));
        node.is_being_relieved = is_in_progress;
        if is_in_progress {
            overloaded.insert((Reason::Disk, node.id));
        } else if node.disk_usage(0) > limit {
            model.blocked.full_disks.push(node.id);
            let unavailable = (0..model.nodes.len()).filter(|to| *to != from && !model.nodes[*to].is_target);
            let obstacles: Vec<_> = unavailable.filter_map(|to| model.obstacle(to, 0)).collect();
            model.blocked.disk_obstacles.extend(obstacles);
        }
    }
}

/// Returns whether any replica has moved.
fn relieve_one(model: &mut Model<'_>, from: usize) -> bool {
    let limit = model.disk_limit();
    let goal_bytes = ((limit - DISK_MARGIN) * model.nodes[from].disk_bytes as f64) as u64;
    let mut parts = model.nodes[from].held.clone();
    parts.retain(|part| model.parts[*part].bytes > 0);
    parts.sort_by_key(|part| Reverse(model.parts[*part].bytes));
    // First the largest replicas that do not overshoot, then the smallest that does.
    let fitting = parts.iter().map(|part| (*part, false));
    let mut has_moved = false;
    for (part, may_overshoot) in fitting.chain(parts.iter().rev().map(|part| (*part, true))) {
        let (bytes, excess) =
            (model.parts[part].bytes, model.nodes[from].disk_used_bytes.saturating_sub(goal_bytes));
        if excess == 0 {
            break;
        }
        // A move that waits for this broker would keep its disk full for ever.
        let may_move = model.parts[part].freedom >= Freedom::Disk || model.waits_for(part, from);
        if !may_move || (bytes > excess && !may_overshoot) {
            continue;
        }
        // The target must not come close to the limit itself. A disk that is not reported yet may be just as full.
        let has_room = |model: &Model<'_>, to: usize| {
            let target = &model.nodes[to];
            !target.is_being_relieved
                && target.disk_bytes > 0
                && target.disk_usage(bytes)
                    <= (limit - DISK_MARGIN / 2.0).min(model.nodes[from].disk_usage(0))
                && model.keeps_spread(part, from, to)
        };
        if let Some(to) = best_target(model, part, Some(from), has_room) {
            model.replace(part, from, to, Reason::Disk);
            has_moved = true;
        }
    }
    has_moved
}
