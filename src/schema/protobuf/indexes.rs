//! Message indexes: the path from a file to the type of a record.
//!
//! A `map<K, V>` field generates a nested message, and serializers disagree on whether that has an index.
//!
//! | Serializer | Counts |
//! |---|---|
//! | Confluent's for Python | all messages of the descriptor |
//! | Confluent's for Java | the messages written in the schema's text |

use std::collections::HashSet;

use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{FileDescriptor, MessageDescriptor};

use super::{Declaration, declarations, is_generated};
use crate::output::check_depth;
use crate::wire::{put_zigzag, unsigned};

/// The message types of a schema.
#[derive(Debug)]
pub(crate) struct Messages {
    pub(super) file: FileDescriptor,
    /// The full names of those that are not written in the text.
    generated: HashSet<String>,
}

impl Messages {
    /// `file` was compiled from `declared`.
    pub(super) fn new(file: FileDescriptor, declared: &FileDescriptorProto) -> Result<Messages, String> {
        let generated = declarations(declared)?.into_iter().filter_map(|(name, declaration)| {
            matches!(declaration, Declaration::Message(message) if is_generated(message)).then_some(name)
        });
        Ok(Messages { file, generated: generated.collect() })
    }

    pub(super) fn first(&self) -> Option<MessageDescriptor> {
        self.file.messages().next()
    }

    /// The package may be omitted.
    pub(super) fn named(&self, name: &str) -> Option<MessageDescriptor> {
        let find = |name: &str| self.file.parent_pool().get_message_by_name(name);
        let found = find(name).or_else(|| find(&format!("{}.{name}", self.file.package_name())));
        found.filter(|it| it.parent_file() == self.file && !it.is_map_entry())
    }

    /// Reads a count and that many indexes, and returns the at most two types that they can mean. An empty path
    /// selects the first message.
    pub(super) fn read(&self, input: &mut &[u8]) -> Result<Vec<MessageDescriptor>, String> {
        let count = unsigned(input)?;
        check_depth(count)?;
        let mut of_all = self.file.messages().nth(if count == 0 { 0 } else { unsigned(input)? });
        let mut of_written = of_all.clone();
        for _ in 1..count {
            let index = unsigned(input)?;
            of_all = of_all.and_then(|parent| parent.child_messages().nth(index));
            of_written = of_written.and_then(|parent| self.written(&parent).nth(index));
        }
        let mut types: Vec<_> =
            of_all.into_iter().chain(of_written).filter(|it| !it.is_map_entry()).collect();
        types.dedup();
        Ok(types)
    }

    /// Counts as Java does. Its deserializer takes the type from the indexes, while Python's is given the type.
    pub(super) fn write(&self, message: &MessageDescriptor) -> Vec<u8> {
        let index = |message: MessageDescriptor| match message.parent_message() {
            Some(parent) => self.written(&parent).take_while(|it| *it != message).count(),
            None => self.file.messages().take_while(|it| *it != message).count(),
        };
        let outwards = std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message);
        let (mut numbers, mut bytes): (Vec<_>, _) = (outwards.map(index).collect(), Vec::new());
        if numbers != [0] {
            numbers.push(numbers.len());
        }
        numbers.iter().rev().for_each(|number| put_zigzag(*number as i64, &mut bytes));
        bytes
    }

    fn written(&self, parent: &MessageDescriptor) -> impl Iterator<Item = MessageDescriptor> {
        parent.child_messages().filter(|child| !self.generated.contains(child.full_name()))
    }
}
