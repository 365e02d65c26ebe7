//! Damage in files that the checkers can see through.

use super::SimDisk;

/// Bytes of a file before and after they were damaged. A copy of the file under the same name may still have the damage.
#[derive(Clone)]
pub struct Rot {
    pub path: String,
    pub position: usize,
    pub intact: Vec<u8>,
    pub damaged: Vec<u8>,
}

impl Rot {
    /// A later write of a block may have restored its end.
    fn is_in(&self, contents: &[u8]) -> bool {
        let Some(now) = contents.get(self.position..self.position + self.intact.len()) else { return false };
        let damaged = now.iter().zip(&self.damaged).take_while(|(a, b)| a == b).count();
        now != self.intact && now[damaged..] == self.intact[damaged..]
    }
}

impl SimDisk {
    /// Damages a file, and remembers its bytes for the checkers.
    pub fn rot(&self, rot: Rot) {
        for (at, (intact, damaged)) in (rot.position as u64..).zip(rot.intact.iter().zip(&rot.damaged)) {
            (0..8)
                .filter(|bit| (intact ^ damaged) >> bit & 1 == 1)
                .for_each(|bit| self.flip(&rot.path, at, bit));
        }
        self.state().rot.push(rot);
    }

    /// Whether the damage is still in its file.
    pub fn has(&self, rot: &Rot) -> bool {
        let mut state = self.state();
        state.find(&rot.path).is_ok_and(|node| rot.is_in(&state.file(node).now))
    }

    pub fn has_rotted(&self) -> bool {
        !self.state().rot.is_empty()
    }

    /// What a file would hold without [`rot`](Self::rot). `None` if it has no such damage.
    pub fn without_rot(&self, path: &str) -> Option<Vec<u8>> {
        let (mut contents, mut is_damaged) = (self.contents(path)?, false);
        for rot in &self.state().rot {
            if rot.path == path && rot.is_in(&contents) {
                contents[rot.position..][..rot.intact.len()].copy_from_slice(&rot.intact);
                is_damaged = true;
            }
        }
        is_damaged.then_some(contents)
    }
}
