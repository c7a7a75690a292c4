//! Finds out which process made a loopback connection.

use std::fs;
use std::io;

/// Whether a process has the socket with this inode open.
pub(crate) fn is_open_in(pid: u32, inode: u32) -> bool {
    let link = format!("socket:[{inode}]");
    let Ok(entries) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    entries.flatten().any(|entry| fs::read_link(entry.path()).is_ok_and(|path| path.as_os_str() == &*link))
}

/// The inode of the socket that is connected from port `from` to port `to`, unless it has been closed.
///
/// Asks for this one socket with sock_diag(7). Reading `/proc/net/tcp` would stall the proxies, because it also
/// lists every connection that any test has closed in the last minute.
#[cfg(target_os = "linux")]
pub(crate) fn inode_of_connection(from: u16, to: u16) -> io::Result<Option<u32>> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
    use std::net::Ipv4Addr;

    const REQUEST_BYTES: u32 = 72;
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const AF_INET: u8 = 2;
    const IPPROTO_TCP: u8 = 6;
    const TYPE_OFFSET: usize = 4;
    const INODE_OFFSET: usize = 84;

    let mut address = [0; 16];
    address[..4].copy_from_slice(&Ipv4Addr::LOCALHOST.octets());
    let request: &[&[u8]] = &[
        // `nlmsghdr`, without a sequence number or a sender.
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8],
        // `inet_diag_req_v2`, for any state.
        &[AF_INET, IPPROTO_TCP, 0, 0],
        &[0xff; 4],
        // `inet_diag_sockid`, for any interface and cookie.
        &from.to_be_bytes(),
        &to.to_be_bytes(),
        &address,
        &address,
        &[0; 4],
        &[0xff; 8],
    ];
    let protocol = Some(netlink::SOCK_DIAG);
    let kernel = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    rustix::io::write(&kernel, &request.concat())?;
    let mut response = [0; INODE_OFFSET + 4];
    rustix::io::read(&kernel, &mut response)?;
    if !response[TYPE_OFFSET..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()) {
        return Ok(None);
    }
    Ok(response.last_chunk().copied().map(u32::from_ne_bytes).filter(|inode| *inode != 0))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn inode_of_connection(_from: u16, _to: u16) -> io::Result<Option<u32>> {
    Err(io::ErrorKind::Unsupported.into())
}
