//! The names of this host, for a listener that has no advertised address.

use std::ffi::{CStr, CString};
use std::ptr::{null, null_mut};

/// The names of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostNames {
    /// The kernel's host name. It often lacks the domain, and then resolves only on this host.
    pub short: String,
    /// The name that `hostname -f` prints.
    pub canonical: String,
}

impl HostNames {
    /// Returns `None` if the kernel's host name does not resolve. It may block on DNS.
    pub fn look_up() -> Option<HostNames> {
        let short = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
        Some(HostNames::new(short.trim(), &canonical_name(short.trim())?))
    }

    /// Some hosts files list the host name as an alias of `localhost`, which is of no use to other hosts.
    pub fn new(short: &str, canonical: &str) -> HostNames {
        let is_local = canonical.starts_with("localhost") || canonical.starts_with("ip6-");
        HostNames { short: short.to_owned(), canonical: if is_local { short } else { canonical }.to_owned() }
    }
}

fn canonical_name(host: &str) -> Option<String> {
    let (name, mut found) = (CString::new(host).ok()?, null_mut());
    // SAFETY: all fields are numbers or pointers, for which zero means "any".
    let hints = libc::addrinfo { ai_flags: libc::AI_CANONNAME, ..unsafe { std::mem::zeroed() } };
    // SAFETY: the name and the hints outlive the call.
    if unsafe { libc::getaddrinfo(name.as_ptr(), null(), &raw const hints, &raw mut found) } != 0 {
        return None;
    }
    // SAFETY: after a success, the list has an entry. Its name is null or a C string, and is copied before it is freed.
    unsafe {
        let name = (*found).ai_canonname;
        let name = (!name.is_null()).then(|| CStr::from_ptr(name).to_string_lossy().into_owned());
        libc::freeaddrinfo(found);
        Some(name.unwrap_or_else(|| host.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_of_localhost_keeps_its_own_name() {
        let found = ["b.example", "localhost", "localhost.localdomain", "ip6-loopback"];
        assert_eq!(found.map(|name| HostNames::new("b", name).canonical), ["b.example", "b", "b", "b"]);
    }
}
