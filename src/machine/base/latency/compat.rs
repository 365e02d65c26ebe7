//! Legacy: the released view of [`super::Stage`]. The broker does not use it.

macro_rules! released_stages {
    ($($stage:ident)*) => {
        /// What a request waits for, in the order in which it usually does.
        ///
        /// Legacy: this enum is frozen, and lacks later stages such as `socket`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Stage {
            $(#[doc = "Described by [`what`](Self::what)."] $stage,)*
        }

        impl Stage {
            /// All variants.
            pub const ALL: &[Stage] = &[$(Stage::$stage,)*];

            const fn current(self) -> super::Stage {
                match self { $(Stage::$stage => super::Stage::$stage,)* }
            }
        }
    };
}

released_stages! { Receive Queue Forward Append Log Sync Replicate Wait Read Work Answer Send Notice }

impl Stage {
    /// Its name in metrics, tables and plots.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.current().name()
    }

    /// Its description.
    #[must_use]
    pub const fn what(self) -> &'static str {
        self.current().what()
    }
}

impl From<Stage> for super::Stage {
    fn from(stage: Stage) -> super::Stage {
        stage.current()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::latency::{TICK_NS, Trace};

    #[test]
    fn released_stages_keep_their_names_and_indexes() {
        for &stage in Stage::ALL {
            let mut trace = Trace::new(0);
            trace.mark(stage, 7 * TICK_NS);
            assert_eq!((trace.spent(stage), trace.all_spent()[stage as usize]), (7, 7));
            assert_eq!(stage.name(), format!("{stage:?}").to_lowercase());
        }
    }
}
