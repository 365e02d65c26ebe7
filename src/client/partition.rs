//! Partitions as people name them: `1`, `orders-1` or `orders/1`.

use super::failure::Failure;

/// A `--partition`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// `None` for a bare number, which applies to every topic of the command.
    topic: Option<String>,
    pub index: i32,
}

impl From<i32> for Partition {
    fn from(index: i32) -> Partition {
        Partition { topic: None, index }
    }
}

/// Splits `TOPIC-N` or `TOPIC/N`. The last separator counts, because topic names can contain hyphens.
pub fn split(text: &str) -> Option<(&str, i32)> {
    let (topic, index) = text.rsplit_once(['-', '/'])?;
    let is_valid = !topic.is_empty() && !topic.contains('/');
    is_valid.then_some((topic, index.parse().ok()?))
}

/// Parses `N`, `TOPIC-N` or `TOPIC/N`.
pub fn parse(text: &str) -> Result<Partition, String> {
    match (text.parse(), split(text)) {
        (Ok(index @ 0..), _) => Ok(Partition { topic: None, index }),
        (_, Some((topic, index))) => Ok(Partition { topic: Some(topic.to_owned()), index }),
        _ => Err(format!("`{text}` is not a partition; use N, TOPIC-N or TOPIC/N")),
    }
}

/// Refuses a partition whose topic is not one of the command's `topics`.
pub fn check_topics(partitions: &[Partition], topics: &[String]) -> Result<(), Failure> {
    let mut named =
        partitions.iter().filter_map(|partition| Some((partition.topic.as_ref()?, partition.index)));
    match named.find(|(topic, _)| !topics.contains(topic)) {
        None => Ok(()),
        Some((topic, index)) => Err(Failure::usage(format!(
            "--partition {topic}-{index} belongs to topic `{topic}`, but the command is for `{}`",
            topics.join("`, `")
        ))),
    }
}

/// The numbers among `partitions` that apply to `topic`.
pub fn indexes(partitions: &[Partition], topic: &str) -> Vec<i32> {
    let applies = |partition: &&Partition| partition.topic.as_deref().is_none_or(|named| named == topic);
    partitions.iter().filter(applies).map(|partition| partition.index).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_name_the_same_partition() {
        for text in ["eu-orders-2-1", "eu-orders-2/1"] {
            assert_eq!(split(text), Some(("eu-orders-2", 1)), "{text}");
        }
        for text in ["", "t", "-1", "/1", "t-", "t/x", "t/-1", "t/1/2", "t-99999999999"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_number_applies_to_every_topic_and_a_name_to_its_own() {
        let partitions = ["0", "a-1", "b/2"].map(|text| parse(text).unwrap());
        assert_eq!((indexes(&partitions, "a"), indexes(&partitions, "b")), (vec![0, 1], vec![0, 2]));
        assert!(check_topics(&partitions, &["a".to_owned(), "b".to_owned()]).is_ok());
        let error = check_topics(&partitions, &["a".to_owned()]).unwrap_err();
        assert_eq!(error.to_string(), "--partition b-2 belongs to topic `b`, but the command is for `a`");
    }
}
