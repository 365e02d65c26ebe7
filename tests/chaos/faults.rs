//! Faults of processes, links and clocks, each by itself and in random order.

use crate::clock::Clocks;
use crate::disks::{DISK_FULL, fill_the_controllers, make_room, stall};
use crate::net::CLIENTS;
use crate::rounds::{FROZEN_MS, Made, Run, made, restart};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::small_disk::{SmallDisk, with_small_disks};
use std::cell::Cell;
use std::path::PathBuf;

/// What goes wrong, and how it is mended.
struct Fault {
    name: &'static str,
    /// Makes it; it is told who the controller is.
    make: fn(&mut Run, usize) -> Made,
    heal: fn(&mut Run, &Made),
}

impl Fault {
    fn rounds(&self, size: usize) -> Run {
        let mut run = Run::begin(self.name, size, &[]);
        run.rounds(&[], self.make, self.heal);
        run
    }
}

/// It was over when it was made.
fn nothing(_: &mut Run, _: &Made) {}

fn heal_links(run: &mut Run, _: &Made) {
    run.cluster.net.heal();
}

/// With five nodes another one goes with the controller: never a majority.
const KILL_THE_CONTROLLER: Fault = Fault {
    name: "kill -9 of the controller",
    make: |run, controller| {
        let gone = run.victims(controller);
        gone.iter().for_each(|id| run.cluster.kill(*id));
        made(gone)
    },
    heal: restart,
};

const KILL_A_FOLLOWER: Fault = Fault {
    name: "kill -9 of a follower",
    make: |run, controller| {
        let follower = run.other(&[controller]);
        run.cluster.kill(follower);
        made(vec![follower])
    },
    heal: restart,
};

const KILL_ALL: Fault = Fault {
    name: "kill -9 of all at once",
    make: |run, _| {
        let all: Vec<usize> = run.cluster.ids().collect();
        all.iter().for_each(|id| run.cluster.kill(*id));
        all.iter().for_each(|id| run.cluster.spawn(*id));
        all.iter().for_each(|id| run.cluster.wait_ready(*id));
        made(Vec::new())
    },
    heal: nothing,
};

/// Nothing can be acknowledged until one of them is back.
const KILL_MOST: Fault = Fault {
    name: "kill -9 of a majority at once",
    make: |run, controller| {
        let most = run.cluster.ids().count() / 2 + 1;
        let mut gone = vec![controller];
        while gone.len() < most {
            gone.push(run.other(&gone));
        }
        gone.iter().for_each(|id| run.cluster.kill(*id));
        std::thread::sleep(run.spell() * 10);
        gone.iter().for_each(|id| run.cluster.spawn(*id));
        gone.iter().for_each(|id| run.cluster.wait_ready(*id));
        made(Vec::new())
    },
    heal: nothing,
};

const FREEZE: Fault = Fault {
    name: "SIGSTOP",
    make: |run, controller| {
        let one = if run.rng.below(2) == 0 { controller } else { run.other(&[controller]) };
        run.cluster.signal(one, "STOP");
        Made { gone: vec![one], lasts_ms: FROZEN_MS }
    },
    heal: |run, made| run.cluster.signal(made.gone[0], "CONT"),
};

/// All packets between these and the other brokers are lost.
fn cut_off(run: &mut Run, gone: Vec<usize>) -> Made {
    let mut others = run.others(&gone);
    // Clients may go on reaching a broker that reaches nobody else.
    if run.rng.below(2) == 0 {
        others.push(CLIENTS);
    }
    let pairs = gone.iter().flat_map(|one| others.iter().flat_map(|two| [(*one, *two), (*two, *one)]));
    run.cluster.net.cut(&pairs.collect::<Vec<_>>());
    // For longer than anybody is waited for: the time without a record is not cut short by the healing.
    Made { gone, lasts_ms: FROZEN_MS }
}

const CUT_OFF_THE_CONTROLLER: Fault = Fault {
    name: "full partition of the controller",
    make: |run, controller| {
        let gone = run.victims(controller);
        cut_off(run, gone)
    },
    heal: heal_links,
};

const CUT_OFF_A_FOLLOWER: Fault = Fault {
    name: "full partition of a follower",
    make: |run, controller| {
        let follower = run.other(&[controller]);
        cut_off(run, vec![follower])
    },
    heal: heal_links,
};

const CUT_OFF_ONE_WAY: Fault = Fault {
    name: "one-way partition of the controller",
    make: |run, controller| {
        let (others, hears_nobody) = (run.others(&[controller]), run.rng.below(2) == 0);
        let pair = |other| if hears_nobody { (other, controller) } else { (controller, other) };
        run.cluster.net.cut(&others.into_iter().map(pair).collect::<Vec<_>>());
        made(vec![controller])
    },
    heal: heal_links,
};

const CUT_ONE_LINK: Fault = Fault {
    name: "one link cut",
    make: |run, controller| {
        let one = if run.rng.below(2) == 0 { controller } else { run.other(&[controller]) };
        let two = run.other(&[one]);
        run.cluster.net.cut(&[(one, two), (two, one)]);
        made(Vec::new())
    },
    heal: heal_links,
};

const LOSE_PACKETS: Fault = Fault {
    name: "packets lost everywhere",
    make: |run, _| {
        let until_ms = monotonic_ms() + FROZEN_MS;
        while monotonic_ms() < until_ms {
            let one = run.rng.below(run.cluster.ids().count() + 1);
            let two = run.other(&[one]);
            let pair = if run.rng.below(2) == 0 { (one, two) } else { (two, one) };
            run.cluster.net.cut(&[pair]);
            std::thread::sleep(run.spell());
            run.cluster.net.heal();
            std::thread::sleep(run.spell());
        }
        made(Vec::new())
    },
    heal: nothing,
};

const RESTART_ALL: Fault = Fault {
    name: "rolling restart",
    make: |run, _| {
        for id in run.cluster.ids() {
            let began_ms = monotonic_ms();
            run.cluster.stop(id);
            let stopped_ms = monotonic_ms();
            run.cluster.spawn(id);
            run.cluster.wait_ready(id);
            run.measured.note("stopping a broker", Some(stopped_ms - began_ms));
            run.measured.note("starting a broker", Some(monotonic_ms() - stopped_ms));
        }
        made(Vec::new())
    },
    heal: nothing,
};

/// How far a wall clock may jump, s: a broker refuses records of more than an hour ahead of its own.
const JUMP_S: i64 = 3_500;

/// Of a cluster whose brokers have clocks of their own.
const SET_THE_CLOCKS: Fault = Fault {
    name: "wall clocks jump",
    make: |run, _| {
        for id in run.cluster.ids() {
            let ahead = i64::try_from(run.rng.below(2 * JUMP_S as usize)).unwrap() - JUMP_S;
            run.cluster.clocks.as_ref().expect("they have clocks").set(id, ahead);
        }
        made(Vec::new())
    },
    heal: |run, _| {
        run.cluster.ids().for_each(|id| run.cluster.clocks.as_ref().expect("as above").set(id, 0));
    },
};

#[test]
fn killing_the_controller_of_three() {
    KILL_THE_CONTROLLER.rounds(3);
}

#[test]
fn killing_the_controller_and_another_of_five() {
    KILL_THE_CONTROLLER.rounds(5);
}

#[test]
fn killing_a_follower() {
    KILL_A_FOLLOWER.rounds(3);
}

#[test]
fn killing_all_of_three() {
    KILL_ALL.rounds(3);
}

#[test]
fn killing_two_of_three() {
    KILL_MOST.rounds(3);
}

#[test]
fn freezing_a_broker() {
    FREEZE.rounds(3);
}

#[test]
fn cutting_off_the_controller_of_three() {
    CUT_OFF_THE_CONTROLLER.rounds(3);
}

#[test]
fn cutting_off_the_controller_and_another_of_five() {
    CUT_OFF_THE_CONTROLLER.rounds(5);
}

#[test]
fn cutting_off_a_follower() {
    CUT_OFF_A_FOLLOWER.rounds(3);
}

#[test]
fn cutting_off_the_controller_one_way() {
    CUT_OFF_ONE_WAY.rounds(3);
}

#[test]
fn cutting_one_link() {
    CUT_ONE_LINK.rounds(3);
}

#[test]
fn losing_packets() {
    LOSE_PACKETS.rounds(3);
}

#[test]
fn restarting_all_of_three_and_stopping_them() {
    RESTART_ALL.rounds(3).stop_all();
}

#[test]
fn restarting_all_of_five() {
    RESTART_ALL.rounds(5);
}

#[test]
fn setting_the_clocks() {
    let mut run = Run::over(SET_THE_CLOCKS.name, 3, &[], Some(Clocks::new(3)));
    run.rounds(&[], SET_THE_CLOCKS.make, SET_THE_CLOCKS.heal);
}

/// Faults that every cluster can have.
const ANY: [Fault; 12] = [
    KILL_THE_CONTROLLER,
    KILL_A_FOLLOWER,
    KILL_ALL,
    KILL_MOST,
    FREEZE,
    CUT_OFF_THE_CONTROLLER,
    CUT_OFF_A_FOLLOWER,
    CUT_OFF_ONE_WAY,
    CUT_ONE_LINK,
    LOSE_PACKETS,
    RESTART_ALL,
    SET_THE_CLOCKS,
];

/// What one fault leaves behind meets the next one. Where brokers have disks of their own these fill up and stand still too.
fn in_any_order(size: usize, disks: &[SmallDisk]) {
    const FULL: Fault = Fault { name: "a full disk", make: fill_the_controllers, heal: make_room };
    if !crate::clients::install(&["python", "java"]) {
        return;
    }
    let all: Vec<&Fault> = ANY.iter().chain((!disks.is_empty()).then_some(&FULL)).collect();
    let which = Cell::new(None);
    let make = |run: &mut Run, controller| {
        which.set(all.get(run.rng.below(all.len() + disks.len().min(1))).copied());
        println!("next: {}", which.get().map_or("a disk that stalls", |fault| fault.name));
        match which.get() {
            Some(fault) => (fault.make)(run, controller),
            None => stall(disks, run, controller),
        }
    };
    let heal = |run: &mut Run, made: &Made| {
        if let Some(fault) = which.get() {
            (fault.heal)(run, made);
        }
    };
    let data: Vec<PathBuf> = disks.iter().map(|disk| disk.data()).collect();
    let explained = if disks.is_empty() { &[] } else { DISK_FULL };
    let mut run = Run::over("faults in any order", size, &data, Some(Clocks::new(size)));
    run.rounds_min = 3;
    let clients = run.with_clients();
    run.rounds(explained, make, heal);
    clients.end();
}

#[test]
fn anything_in_any_order() {
    in_any_order(5, &[]);
}

#[test]
fn anything_in_any_order_on_disks_of_their_own() {
    with_small_disks(3, |disks| in_any_order(3, disks));
}
