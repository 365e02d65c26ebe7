//! Refuses a copy that the topic's retention would delete. A record with its own timestamp counts as part of a copy.

use crate::kafka::error::Result as ClientResult;
use crate::kafka::{Client, check_led};
use crate::settings::{Resource, Setting};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::escape::CommandLine;

/// The oldest record that is sent to a topic whose settings cannot be read.
const UNCHECKED_AGE_MS_MAX: i64 = 3_600_000;

pub(super) struct Expiry<'a> {
    topic: &'a str,
    /// `None` once the settings were read, or with `--allow-expiry`.
    client: Option<Client>,
    retention: Retention,
    /// Whether the user may not read the settings.
    is_unknown: bool,
}

/// The limits that apply to the records. `None` is unlimited.
#[derive(Default)]
struct Retention {
    ms: Option<u64>,
    bytes: Option<u64>,
}

impl Expiry<'_> {
    pub fn new(topic: &str, client: Option<Client>) -> Expiry<'_> {
        Expiry { topic, client, retention: Retention::default(), is_unknown: false }
    }

    /// Checks a record of this age. `partition_bytes` is the most that the command has sent to one partition.
    pub fn check(&mut self, age_ms: i64, partition_bytes: u64) -> Result<(), String> {
        if let Some(mut client) = self.client.take() {
            match client.retry(|client| describe(client, self.topic)) {
                Ok(settings) => self.retention = Retention::of(&settings),
                // Write permission must be enough to produce.
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    self.is_unknown = true
                }
                Err(error) => {
                    return Err(format!("{error}; --allow-expiry skips the check of the retention"));
                }
            }
        }
        if self.is_unknown && age_ms > UNCHECKED_AGE_MS_MAX {
            return Err(format!(
                "the record is over an hour old, and checking the retention of topic `{}` needs DescribeConfigs; \
                 --allow-expiry skips the check",
                self.topic
            ));
        }
        let (subject, setting, limit) = match self.retention {
            Retention { ms: Some(ms), .. } if u64::try_from(age_ms).is_ok_and(|age| age > ms) => {
                ("the record is older", "retention.ms", ms)
            }
            Retention { bytes: Some(bytes), .. } if partition_bytes > bytes => {
                ("a partition of the copy is larger", "retention.bytes", bytes)
            }
            _ => return Ok(()),
        };
        let alter = CommandLine::new("ringlog topic alter")
            .option("--config", format!("{setting}=-1"))
            .operand(self.topic);
        Err(format!(
            "{subject} than {setting}={limit} of topic `{}`, so retention would delete records; \
             keep them with `{alter}`, or accept that with --allow-expiry",
            self.topic
        ))
    }
}

/// The topic may have been created a moment ago, so a broker that does not know it is asked again.
fn describe(client: &mut Client, topic: &str) -> ClientResult<Vec<Setting>> {
    let described = Resource::Topic(topic).describe(client);
    if let Err(error) = &described
        && let Some(code @ ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) = error.code()
    {
        check_led(code.0, || format!("settings of topic `{topic}`"), None)?;
    }
    described
}

impl Retention {
    fn of(settings: &[Setting]) -> Retention {
        let value =
            |name: &str| settings.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref());
        let deletes = value("cleanup.policy").is_some_and(|policy| policy.contains("delete"));
        let limit = |name: &str| value(name).filter(|_| deletes).and_then(|text| text.parse::<u64>().ok());
        let keeps_timestamps = value("message.timestamp.type") != Some("LogAppendTime");
        Retention { ms: limit("retention.ms").filter(|_| keeps_timestamps), bytes: limit("retention.bytes") }
    }
}
