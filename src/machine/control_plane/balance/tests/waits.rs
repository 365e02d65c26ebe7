//! Temporary states move nothing, and a blocked plan names its cause.

use super::*;
use crate::cluster::config::Settings;

const MINUTE_MS: u64 = 60_000;

impl Lab {
    fn config(&self) -> crate::cluster::config::BalanceConfig {
        let mut config = self.image().balance_config(1, &Settings::new());
        config.mode = BalanceMode::Full;
        config
    }

    /// A controller that becomes active at time 0.
    fn controller(&self) -> Observations {
        Observations::new(0, self.image(), self.config())
    }

    /// The controller sees the image at this minute, and plans a minute later. Returns the number of replicas to copy, and
    /// what is blocked.
    fn outlook(&self, controller: &mut Observations, minute: u64) -> (u64, String) {
        controller.on_image(minute * MINUTE_MS, self.image(), self.config());
        let (image, loads, behind) = (Arc::new(self.image().clone()), BTreeMap::new(), Default::default());
        let summary =
            plan(&controller.situation((minute + 1) * MINUTE_MS, &image, &loads, &behind, &self.overloaded))
                .summary();
        (summary.replicas_moved, summary.blocked.join("\n"))
    }

    fn restart(&mut self, id: i32, rack: Option<i32>, cores: u32) {
        self.register(id, rack, cores);
        let image = self.image().clone();
        for (topic, index, partition) in
            image.partitions().filter(|(_, _, it)| it.isr.len() < it.replicas.len())
        {
            self.catch_up((topic.id, index), partition);
        }
    }
}

#[track_caller]
fn assert_waits((moved, blocked): (u64, String), cause: &str) {
    assert!(moved == 0 && blocked.contains(cause), "{moved} replicas move; blocked: {blocked}");
}

fn two_racks(brokers: i32) -> (Lab, Observations) {
    let mut lab = Lab::new(brokers, 2);
    lab.cluster.topic("t", 84, 3);
    let controller = lab.controller();
    (lab, controller)
}

#[test]
fn a_broker_without_a_rack_gets_nothing_until_it_has_one() {
    let (mut lab, mut controller) = two_racks(6);
    lab.register(7, None, 1);
    for minute in [0, 600] {
        assert_waits(lab.outlook(&mut controller, minute), "broker(s) 7 have no rack");
    }
    assert!(status::warnings(lab.image(), &[1, 2, 3].into())[0].contains("--rack"));
    assert_eq!(plan(&lab.situation()).summary().replicas_moved, 36, "a rebalance gives it only its share");
    lab.restart(7, Some(1), 1);
    assert_eq!(lab.outlook(&mut controller, 602), (36, String::new()));
}

#[test]
fn a_repair_does_not_take_a_missing_rack_for_a_new_one() {
    let mut lab = Lab::new(6, 2);
    lab.join(7, 2);
    lab.cluster.topic("t", 84, 3);
    lab.restart(7, None, 1);
    lab.change(Change::Decommission { node: 1, force: true }).unwrap();
    let plan = plan(&Situation { is_requested: false, ..lab.situation() }).summary();
    let received = plan.steps.iter().filter(|step| step.added().any(|id| id == 7)).count();
    assert!(plan.replicas_moved >= 35 && received <= 12, "{received} of {}", plan.replicas_moved);
}

#[test]
fn the_first_broker_of_a_rack_waits_for_the_others() {
    let (mut lab, mut controller) = two_racks(4);
    lab.register(7, Some(2), 1);
    assert_waits(lab.outlook(&mut controller, 100), "rack \"2\"");
    assert!(lab.outlook(&mut controller, 130).0 >= 84);
    lab.register(8, Some(2), 1);
    assert!(lab.outlook(&mut controller, 132).0 >= 84);
}

#[test]
fn a_rolling_change_of_shards_moves_nothing() {
    let mut lab = Lab::new(5, 0);
    lab.cluster.topic("t", 60, 3);
    let mut controller = lab.controller();
    for id in 1..=4 {
        lab.restart(id, None, 2);
        assert_waits(lab.outlook(&mut controller, 20 * id as u64), "differ in shards");
        assert_waits(lab.outlook(&mut lab.controller(), 0), "differ in shards");
    }
    assert_eq!(plan(&lab.situation()).summary().replicas_moved, 16, "a rebalance does not wait");
    assert_eq!(lab.outlook(&mut controller, 110), (16, String::new()), "a lasting difference counts");
    lab.restart(5, None, 2);
    assert_eq!(lab.outlook(&mut controller, 112), (0, String::new()));
    lab.register(6, None, 8);
    assert_eq!(lab.outlook(&mut controller, 114).1, "", "a larger broker that joins does not wait");
}

#[test]
fn a_blocked_drain_names_the_broker_that_could_take_the_replicas() {
    for cause in ["is in maintenance", "is out of service", "is cordoned", "has a full disk"] {
        let mut lab = Lab::new(3, 0);
        let topic = lab.cluster.topic("t", 4, 3);
        lab.join(4, 0);
        lab.change(Change::Decommission { node: 3, force: false }).unwrap();
        match cause {
            "is in maintenance" => lab.change(Change::Maintenance { node: 4, force: true }).unwrap(),
            "is out of service" => lab.cluster.fence(4),
            "is cordoned" => lab.cluster.cordon(4),
            _ => (lab.loads, lab.disk_bytes) = ([((topic, 0), (GB, 0))].into(), GB),
        }
        let blocked = lab.start().blocked.messages();
        assert!(blocked[0].contains(&format!("broker 4 {cause}")), "{blocked:?}");
    }
}

#[test]
fn balancing_names_the_broker_that_it_waits_for() {
    let mut lab = Lab::new(3, 0);
    lab.cluster.topic("t", 12, 3);
    lab.change(Change::Maintenance { node: 2, force: true }).unwrap();
    assert_eq!(lab.outlook(&mut lab.controller(), 0), (0, String::new()));
    lab.join(4, 0);
    assert_waits(lab.outlook(&mut lab.controller(), 0), "broker 2 is in maintenance");
}
