//! Metrics of the connections to other brokers. The control executor tells them once a second; HTTP threads read them.

use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::exemplar::Exemplar;
use std::fmt;
use std::sync::{Mutex, PoisonError};

/// How a peer stands.
#[derive(Clone, Debug, Default)]
pub struct PeerFigures {
    /// Its node id, or where only that is known its address.
    pub peer: String,
    /// Whether it is connected.
    pub is_up: bool,
    /// Whether its circuit breaker is open.
    pub is_given_up: bool,
    /// Its streams.
    pub streams: Vec<StreamFigures>,
}

/// What is counted of a stream, over both directions.
#[derive(Clone, Debug, Default)]
pub struct StreamFigures {
    /// Which.
    pub stream: &'static str,
    /// Attempts to connect.
    pub attempts: u64,
    /// Bytes sent.
    pub sent_bytes: u64,
    /// Bytes received.
    pub received_bytes: u64,
    /// Frames dropped because too much waited.
    pub dropped_frames: u64,
    /// Time to the next attempt, ms; none where none waits.
    pub next_attempt_ms: Option<u64>,
    /// How long the last ping took, us.
    pub round_trip_us: Option<u64>,
}

/// What is shown of all peers.
#[derive(Debug, Default)]
pub struct PeerMetrics(Mutex<Vec<PeerFigures>>);

/// A family of one yes or no for each peer.
type OfPeer = (&'static str, &'static str, fn(&PeerFigures) -> bool);
/// A family of one number for each stream; one that has none is left out.
type OfStream = (&'static str, &'static str, fn(&StreamFigures) -> Option<Figure>);

#[derive(Clone, Copy)]
enum Figure {
    Count(u64),
    Seconds(f64),
}

const OF_STREAMS: [OfStream; 6] = [
    ("peer_attempts", "Connection attempts to the peer", |stream| Some(Figure::Count(stream.attempts))),
    ("peer_sent_bytes", "Bytes sent to the peer", |stream| Some(Figure::Count(stream.sent_bytes))),
    ("peer_received_bytes", "Bytes received from the peer", |stream| {
        Some(Figure::Count(stream.received_bytes))
    }),
    ("peer_dropped_frames", "Frames to the peer dropped because the send queue was full", |stream| {
        Some(Figure::Count(stream.dropped_frames))
    }),
    ("peer_next_attempt_seconds", "Time until the next connection attempt, during backoff", |stream| {
        stream.next_attempt_ms.map(|ms| Figure::Seconds(ms as f64 / 1e3))
    }),
    ("peer_round_trip_seconds", "Round-trip time of the latest ping", |stream| {
        stream.round_trip_us.map(|us| Figure::Seconds(us as f64 / 1e6))
    }),
];

impl PeerMetrics {
    /// Shows these from now on.
    pub fn tell(&self, peers: Vec<PeerFigures>) {
        let before = std::mem::replace(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner), peers);
        drop(before);
    }

    /// Writes all families.
    ///
    /// # Errors
    /// Those of the encoder.
    pub fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let peers = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let states: [OfPeer; 2] = [
            ("peer_up", "1 if the peer is connected", |peer| peer.is_up),
            (
                "peer_breaker_open",
                "1 if the peer's circuit breaker is open, so that connections are retried only occasionally",
                |peer| peer.is_given_up,
            ),
        ];
        for (name, help, is_so) in states {
            let mut family = encoder.encode_descriptor(name, &format!("{help}."), None, MetricType::Gauge)?;
            for peer in &peers {
                let labels = [("peer", peer.peer.as_str())];
                family.encode_family(&labels)?.encode_gauge(&u64::from(is_so(peer)))?;
            }
        }
        for (name, help, figure) in OF_STREAMS {
            let is_time = name.ends_with("_seconds");
            let kind = if is_time { MetricType::Gauge } else { MetricType::Counter };
            let mut family = encoder.encode_descriptor(name, &format!("{help}."), None, kind)?;
            for (peer, stream) in peers.iter().flat_map(|peer| peer.streams.iter().map(move |at| (peer, at)))
            {
                if let Some(figure) = figure(stream) {
                    let labels = [("peer", peer.peer.as_str()), ("stream", stream.stream)];
                    figure.encode(family.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}

impl Figure {
    fn encode(self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let no_exemplar: Option<&Exemplar<NoLabelSet, u64>> = None;
        match self {
            Figure::Count(count) => encoder.encode_counter(&count, no_exemplar),
            Figure::Seconds(seconds) => encoder.encode_gauge(&seconds),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::Metrics;
    use std::sync::Arc;

    #[test]
    fn every_peer_and_stream_has_its_lines() {
        let peers = Arc::new(PeerMetrics::default());
        let metrics = Metrics::new(Vec::new(), &Arc::default()).with_peers(Arc::clone(&peers));
        assert!(!metrics.encode().contains("ringlog_peer_up{"));
        let stream = StreamFigures {
            stream: "raft",
            attempts: 3,
            sent_bytes: 10,
            round_trip_us: Some(1_500),
            ..StreamFigures::default()
        };
        peers.tell(vec![PeerFigures {
            peer: "2".to_owned(),
            is_up: true,
            is_given_up: false,
            streams: vec![stream],
        }]);
        let text = metrics.encode();
        for line in [
            "# TYPE ringlog_peer_attempts counter",
            "ringlog_peer_up{peer=\"2\"} 1",
            "ringlog_peer_breaker_open{peer=\"2\"} 0",
            "ringlog_peer_attempts_total{peer=\"2\",stream=\"raft\"} 3",
            "ringlog_peer_sent_bytes_total{peer=\"2\",stream=\"raft\"} 10",
            "ringlog_peer_round_trip_seconds{peer=\"2\",stream=\"raft\"} 0.0015",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is missing in\n{text}");
        }
        assert!(!text.contains("ringlog_peer_next_attempt_seconds{"), "none waits");
    }
}
