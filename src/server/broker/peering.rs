//! Where other brokers connect to this one, and where it looks for them.

mod advertised;

use super::Options;
use super::listen::listen;
use crate::control::start::Peering;
use ringlog_machine::cluster::config::security::listener_addresses;
use ringlog_machine::control_plane::peer::discovery::{Host, Place, Source};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

/// Where other brokers reach this one.
type Address = (String, u16);

/// Who connects to a broker, and the option that says where.
type Callers = (&'static str, &'static str);
pub(super) const CLIENTS: Callers = ("clients", "--advertise");
const BROKERS: Callers = ("other brokers", "--peer-advertise");

impl Options {
    /// Checks that they fit together.
    ///
    /// # Errors
    /// One line that says what to change.
    pub fn check(&self) -> Result<(), String> {
        let is_alone = self.voters.is_empty() && self.join.is_empty();
        if self.peer_listen.is_none() && !is_alone {
            return Err(
                "--voters and --join require --peer-listen HOST:PORT, the listener for other brokers"
                    .to_owned(),
            );
        }
        let voters = self.voter_ids();
        if voters.len() != self.voters.len() {
            return Err("--voters lists a node id twice".to_owned());
        }
        if !voters.is_empty() && !voters.contains(&self.node_id) && self.join.is_empty() {
            return Err(format!(
                "--voters does not include this node id ({}): add it, or use --join HOST:PORT of a cluster member instead",
                self.node_id
            ));
        }
        // What a name stands for is known once it is listened at.
        let written = |address: &str| Some(address.parse::<SocketAddr>().ok()?.ip());
        for (_, bind, advertised) in listener_addresses(&self.settings_with_listeners()) {
            match advertised {
                Some(address) => check_advertised(address, CLIENTS)?,
                None => written(bind).into_iter().try_for_each(|ip| check_reachable(ip, CLIENTS))?,
            }
        }
        self.peer_advertise.iter().try_for_each(|address| check_advertised(address, BROKERS))?;
        if self.peer_told().is_none()
            && let Some(ip) = self.peer_listen.as_deref().and_then(written)
        {
            check_reachable(ip, BROKERS)?;
        }
        Ok(())
    }

    fn voter_ids(&self) -> BTreeSet<i32> {
        self.voters.iter().map(|(id, _)| *id).collect()
    }

    /// What other brokers are told to connect to, where it is said.
    fn peer_told(&self) -> Option<&String> {
        let own = self.voters.iter().find(|(id, _)| *id == self.node_id).map(|(_, address)| address);
        self.peer_advertise.as_ref().or(own)
    }
}

/// Checks that an address at which this broker listens is one that others can connect to.
///
/// # Errors
/// One line that says what to change.
pub(super) fn check_reachable(ip: IpAddr, (who, option): Callers) -> Result<(), String> {
    if !ip.to_canonical().is_unspecified() {
        return Ok(());
    }
    Err(format!("{who} cannot connect to {ip}: set a reachable address with {option} HOST:PORT"))
}

/// Checks that an address given with `option` is one that others can connect to.
fn check_advertised(address: &str, (who, option): Callers) -> Result<(), String> {
    let (host, _) = split(address).map_err(|why| format!("{option} {why}"))?;
    let Some(why) = advertised::unusable(&host) else { return Ok(()) };
    Err(format!(
        "{who} cannot connect to {host}: {why}; set this broker's host name or address with {option} HOST:PORT"
    ))
}

/// Binds the peer port, if this broker is to have one.
///
/// # Errors
/// One line that says what is wrong with the options, or why the port cannot be had.
pub(super) fn bind(options: &Options) -> Result<Option<(Peering, Address)>, String> {
    options.check()?;
    let Some(address) = &options.peer_listen else { return Ok(None) };
    let places = places(options)?;
    let voters = options.voter_ids();
    // Who joins nobody and lists nobody is a cluster of its own, which others may join.
    let voters = match (voters.is_empty(), options.join.is_empty()) {
        (true, true) => BTreeSet::from([options.node_id]),
        _ => voters,
    };
    let (listener, bound) = listen(address, "--peer-listen")?;
    let told = match options.peer_told() {
        Some(text) => split(text)?,
        None => {
            check_reachable(bound.ip(), BROKERS)?;
            (bound.ip().to_string(), bound.port())
        }
    };
    let told = if told.1 == 0 { (told.0, bound.port()) } else { told };
    Ok(Some((Peering { listener, places, voters }, told)))
}

pub(super) fn split(text: &str) -> Result<Address, String> {
    let parsed = text.rsplit_once(':').and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    parsed.ok_or_else(|| format!("{text}: expected HOST:PORT"))
}

fn places(options: &Options) -> Result<Vec<Place>, String> {
    let voters = options.voters.iter().map(|(id, address)| (Source::Listed(*id), address));
    let members = options.join.iter().map(|address| (Source::Anyone, address));
    let place = |(source, address): (Source, &String)| {
        let (host, port) = split(address)?;
        Ok(Place { source, host: Host::of(&host), port })
    };
    voters.chain(members).map(place).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::tests::options;

    fn outcome(change: impl FnOnce(&mut Options)) -> Result<Option<(BTreeSet<i32>, usize, Address)>, String> {
        let mut options = options();
        change(&mut options);
        let bound = bind(&options)?;
        Ok(bound.map(|(peering, address)| (peering.voters, peering.places.len(), address)))
    }

    #[test]
    fn a_single_node_has_no_peer_port() {
        assert_eq!(outcome(|_| ()), Ok(None));
    }

    #[test]
    fn voters_and_members_need_one() {
        for change in [(|o: &mut Options| o.voters = vec![(1, "a:1".to_owned())]) as fn(&mut Options), |o| {
            o.join = vec!["a:1".to_owned()]
        }] {
            assert!(outcome(change).unwrap_err().contains("--peer-listen"));
        }
    }

    #[test]
    fn what_others_are_told_to_connect_to() {
        let port = |o: &mut Options| o.peer_listen = Some("127.0.0.1:0".to_owned());
        let (voters, places, (host, _)) = outcome(port).unwrap().unwrap();
        assert_eq!((voters, places, host.as_str()), ([1].into(), 0, "127.0.0.1"), "a cluster of its own");
        let listed = |o: &mut Options| {
            port(o);
            o.voters = vec![(1, "one:7001".to_owned()), (2, "two:7002".to_owned())];
        };
        let (voters, places, address) = outcome(listed).unwrap().unwrap();
        assert_eq!((voters, places), ([1, 2].into(), 2));
        assert_eq!(address, ("one".to_owned(), 7001), "as the others have it");
        let everywhere = |o: &mut Options| {
            listed(o);
            o.peer_listen = Some("0.0.0.0:0".to_owned());
        };
        assert_eq!(outcome(everywhere).unwrap().unwrap().2, ("one".to_owned(), 7001));
        let advertised = |o: &mut Options| {
            listed(o);
            o.peer_advertise = Some("other:7".to_owned());
        };
        assert_eq!(outcome(advertised).unwrap().unwrap().2, ("other".to_owned(), 7));
        let joining = |o: &mut Options| {
            port(o);
            o.join = vec!["one:7001".to_owned()];
        };
        let (voters, places, _) = outcome(joining).unwrap().unwrap();
        assert_eq!((voters.len(), places), (0, 1));
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (change, part) in [
            (
                (|o: &mut Options| o.voters = vec![(2, "a:1".to_owned())]) as fn(&mut Options),
                "does not include this node id (1)",
            ),
            (|o| o.voters = vec![(1, "a:1".to_owned()), (1, "b:1".to_owned())], "twice"),
            (|o| o.peer_listen = Some("0.0.0.0:0".to_owned()), "--peer-advertise"),
            // A name is looked up first.
            (|o| o.peer_listen = Some("0:0".to_owned()), "--peer-advertise"),
            (|o| o.listen = "[::]:0".to_owned(), "--advertise"),
        ] {
            let with_port = |o: &mut Options| {
                o.peer_listen = Some("127.0.0.1:0".to_owned());
                change(o);
            };
            let why = outcome(with_port).unwrap_err();
            assert!(why.contains(part), "{why}");
        }
    }
}
