//! A network of one's own: a namespace for each node, all on one bridge, and cuts between any two ends of it.
//!
//! Every end knows the link address of every other one for good, so nothing is ever asked of the network. A cut from
//! one end to another is a wrong link address: what is sent goes out and reaches nobody, and nobody is told, as with a
//! switch that has failed. It needs `ip` alone, and nothing of the kernel's packet filters.

use ringlog_tests::ports::try_lock;
use std::io::Write;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

/// Where the clients are: the side of the test itself. Nodes are numbered from 1.
pub(crate) const CLIENTS: usize = 0;
/// All that is made is named by this, the process that made it, the network's number there, and its own in the network.
const PREFIX: &str = "rlc";
/// How many networks this process has made.
static MADE: AtomicU32 = AtomicU32::new(0);

/// See the module's documentation. It goes with the value.
pub(crate) struct Net {
    name: String,
    /// The first three numbers of the addresses.
    subnet: String,
    nodes: usize,
    _subnet_lock: UnixDatagram,
}

/// Runs a program, with these lines to read.
fn run(program: &str, args: &[&str], input: &str) -> Result<String, String> {
    let cannot = |e| format!("{program}: {e}");
    let mut child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(cannot)?;
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(input.as_bytes()).map_err(cannot)?;
    drop(stdin);
    let output = child.wait_with_output().map_err(cannot)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(format!("{program} {}: {}", args.join(" "), said.trim()))
}

/// The process that made what has this name; none where it is not ours.
fn maker(name: &str) -> Option<u32> {
    let rest = name.strip_prefix(PREFIX)?;
    let digits = rest.trim_end_matches(|c: char| !c.is_ascii_digit()).split('-').next()?;
    digits.parse().ok()
}

fn is_left_over(name: &str) -> bool {
    maker(name).is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists())
}

/// Ends what runs in a namespace and removes it.
fn remove_namespace(name: &str) {
    for pid in run("ip", &["netns", "pids", name], "").unwrap_or_default().split_whitespace() {
        let _ = run("kill", &["-9", pid], "");
    }
    let _ = run("ip", &["netns", "del", name], "");
}

/// Removes what runs have left that were killed themselves.
fn sweep() {
    let namespaces = run("ip", &["netns", "list"], "").unwrap_or_default();
    let names = namespaces.lines().filter_map(|line| line.split_whitespace().next());
    names.filter(|name| is_left_over(name)).for_each(remove_namespace);
    let links = run("ip", &["-o", "link", "show"], "").unwrap_or_default();
    let names = links.lines().filter_map(|line| line.split(": ").nth(1)?.split('@').next());
    for name in names.filter(|name| is_left_over(name)) {
        let _ = run("ip", &["link", "del", name], "");
    }
}

fn link_address(end: usize) -> String {
    format!("02:52:4c:00:00:{end:02x}")
}

/// The link address of nobody.
fn nobody() -> String {
    link_address(0xff)
}

impl Net {
    /// Makes it.
    ///
    /// # Panics
    /// With one line that says what is missing.
    pub(crate) fn new(nodes: usize) -> Net {
        if let Err(why) = run("ip", &["-V"], "") {
            panic!("the program ip is missing ({why}): install the package iproute2");
        }
        let made = MADE.fetch_add(1, Ordering::Relaxed);
        sweep();
        let pid = std::process::id();
        let (subnet, _subnet_lock) = free_subnet(pid);
        let net = Net { name: format!("{PREFIX}{pid}-{made}"), subnet, nodes, _subnet_lock };
        if let Err(why) = net.make() {
            panic!(
                "no network namespaces can be made here ({why}): run it as root, or leave the part out \
                 with RINGLOG_CHAOS=off"
            );
        }
        net
    }

    /// The command that runs a program on a node.
    pub(crate) fn command(&self, node: usize, program: &Path) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace(node)]).arg(program);
        command
    }

    /// An end's address.
    pub(crate) fn address(&self, end: usize) -> String {
        format!("{}.{}", self.subnet, if end == CLIENTS { 254 } else { end })
    }

    /// From now on nothing that `from` sends reaches `to`.
    pub(crate) fn cut(&self, pairs: &[(usize, usize)]) {
        self.point(pairs, |_| nobody());
    }

    /// Ends the cuts of these pairs.
    pub(crate) fn restore(&self, pairs: &[(usize, usize)]) {
        self.point(pairs, link_address);
    }

    /// From now on the bridge silently drops the packets over 1,400 bytes between a node and the others. Clients adapt, because
    /// the bridge is their own interface.
    pub(crate) fn drop_large_packets(&self, node: usize) {
        for each in 1..=self.nodes {
            // A packet that is not segmented yet would pass.
            self.batch(Some(each), &["link set eth0 gso_max_segs 1".to_owned()]).unwrap();
        }
        self.batch(None, &[format!("link set {} mtu 1400", self.namespace(node))]).unwrap();
    }

    /// Everything reaches everybody again.
    pub(crate) fn heal(&self) {
        self.point(&self.all_pairs(), link_address);
    }

    fn all_pairs(&self) -> Vec<(usize, usize)> {
        let ends = 0..=self.nodes;
        ends.clone().flat_map(|from| ends.clone().map(move |to| (from, to))).filter(|(a, b)| a != b).collect()
    }

    fn namespace(&self, node: usize) -> String {
        format!("{}-{node}", self.name)
    }

    fn bridge(&self) -> String {
        format!("{}-b", self.name)
    }

    fn make(&self) -> Result<(), String> {
        let (bridge, gate) = (self.bridge(), self.address(CLIENTS));
        let mut lines = vec![
            format!("link add name {bridge} address {} type bridge", link_address(CLIENTS)),
            format!("addr add {gate}/24 dev {bridge}"),
            format!("link set {bridge} up"),
        ];
        for node in 1..=self.nodes {
            let (name, outer, inner) =
                (self.namespace(node), format!("{}-{node}", self.name), link_address(node));
            lines.push(format!("netns add {name}"));
            lines.push(format!("link add {outer} type veth peer name eth0 address {inner} netns {name}"));
            lines.push(format!("link set {outer} master {bridge} up"));
        }
        self.batch(None, &lines)?;
        for node in 1..=self.nodes {
            let lines = [
                "link set lo up".to_owned(),
                format!("addr add {}/24 dev eth0", self.address(node)),
                "link set eth0 up".to_owned(),
            ];
            self.batch(Some(node), &lines)?;
        }
        self.try_point(&self.all_pairs(), link_address)
    }

    /// Runs commands of `ip`, all with one process.
    fn batch(&self, node: Option<usize>, lines: &[String]) -> Result<(), String> {
        let input = lines.join("\n") + "\n";
        match node.map(|node| self.namespace(node)) {
            Some(name) => run("ip", &["-n", &name, "-batch", "-"], &input),
            None => run("ip", &["-batch", "-"], &input),
        }
        .map(drop)
    }

    /// Sets for each pair which link address the first one has of the second one.
    fn try_point(&self, pairs: &[(usize, usize)], at: impl Fn(usize) -> String) -> Result<(), String> {
        for from in 0..=self.nodes {
            let device = if from == CLIENTS { self.bridge() } else { "eth0".to_owned() };
            let of_from = pairs.iter().filter(|pair| pair.0 == from);
            let line = |(_, to): &(usize, usize)| {
                format!("neigh replace {} lladdr {} dev {device} nud permanent", self.address(*to), at(*to))
            };
            let lines: Vec<String> = of_from.map(line).collect();
            if !lines.is_empty() {
                self.batch(Some(from).filter(|from| *from != CLIENTS), &lines)?;
            }
        }
        Ok(())
    }

    fn point(&self, pairs: &[(usize, usize)], at: impl Fn(usize) -> String) {
        self.try_point(pairs, at).expect("the namespaces are ours");
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for node in 1..=self.nodes {
            remove_namespace(&self.namespace(node));
        }
        let _ = run("ip", &["link", "del", &self.bridge()], "");
    }
}

/// A private network that this host does not use, and the lock that keeps other tests from it.
fn free_subnet(pid: u32) -> (String, UnixDatagram) {
    let used = run("ip", &["-o", "-4", "addr", "show"], "").unwrap_or_default();
    let candidates =
        (0..).map(|n| pid.wrapping_add(n)).map(|n| format!("10.{}.{}", 192 + n / 256 % 32, n % 256));
    let is_free = |subnet: &String| !used.contains(&format!(" {subnet}."));
    let lock = |subnet: String| try_lock(&format!("subnet-{subnet}")).map(|lock| (subnet, lock));
    candidates.take(8192).filter(is_free).find_map(lock).expect("a host does not use all private networks")
}

#[test]
fn names_tell_who_made_them() {
    for (name, pid) in [("rlc41-2-3", Some(41)), ("rlc41-2-b", Some(41)), ("rlc", None), ("eth0", None)] {
        assert_eq!(maker(name), pid, "{name}");
    }
    assert!(!is_left_over(&format!("{PREFIX}{}-1-1", std::process::id())));
    assert!(is_left_over("rlc4194999-1-1"), "no process has a number above the kernel's limit");
}

#[test]
fn a_cut_goes_one_way_and_heals() {
    let net = Net::new(2);
    let socket = std::net::UdpSocket::bind((net.address(CLIENTS), 0)).unwrap();
    socket.set_read_timeout(Some(ringlog_tests::broker::PATIENCE)).unwrap();
    let port = socket.local_addr().unwrap().port();
    let say = |node: usize, word: &str| {
        let line = format!("echo {word} > /dev/udp/{}/{port}", net.address(CLIENTS));
        assert!(net.command(node, Path::new("bash")).args(["-c", &line]).status().unwrap().success());
    };
    let heard = || {
        let mut word = [0; 16];
        let length = socket.recv(&mut word).unwrap();
        String::from_utf8_lossy(&word[..length]).trim().to_owned()
    };
    say(1, "before");
    assert_eq!(heard(), "before");
    net.cut(&[(1, CLIENTS)]);
    say(1, "lost");
    say(2, "other");
    assert_eq!(heard(), "other", "another node is not cut off");
    net.heal();
    net.cut(&[(CLIENTS, 1)]);
    say(1, "way");
    assert_eq!(heard(), "way", "the other way is not cut, and what was cut off is lost");
}
