//! The index of topic names, which also finds names that collide.

use super::cow::CowMap;
use std::sync::Arc;
use uuid::Uuid;

/// The name as metrics of Kafka would have it: two topics that agree in this collide.
pub(super) fn fold(name: &str) -> String {
    name.replace('.', "_")
}

/// An image's index of topic names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TopicNames {
    pub ids: CowMap<Arc<str>, Uuid>,
    /// Each name by its [`fold`].
    pub folded: CowMap<String, Arc<str>>,
}

impl TopicNames {
    pub fn insert(&mut self, name: Arc<str>, id: Uuid) {
        assert!(self.ids.insert(name.clone(), id).is_none(), "a topic name is used once at a time");
        let folded = self.folded.insert(fold(&name), name);
        assert!(folded.is_none(), "names that differ in '.' and '_' alone do not coexist");
    }

    pub fn remove(&mut self, name: &str) {
        self.ids.remove(name).expect("every topic has its name");
        self.folded.remove(&fold(name)).expect("every name is there folded");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_and_underscores_collide() {
        assert_eq!(fold("a.b_c"), fold("a_b.c"));
    }
}
