//! The environment implemented on the operating system.

mod accepted;
mod bulk;
mod folder;
mod listen;
mod modes;
mod platform;

pub use modes::make_new_files_private;

use crate::{
    BoxFuture, Clock, Connection, Disk, DiskFile, Entropy, FlushFailed, Folder, Listener, Lock, Net,
};
use bytes::Bytes;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// The machine's clocks. In builds with fail points, `HEADWATER_FAULT_CLOCK_OFFSET_MS` moves the wall clock and
/// `HEADWATER_FAULT_CLOCK_PER_MILLE` makes all of them run too fast or too slow.
pub(crate) struct RealClock {
    offset_ms: i64,
    #[cfg(any(debug_assertions, feature = "faults"))]
    drift: crate::faults::Drift,
}

impl RealClock {
    pub(crate) fn new() -> RealClock {
        #[cfg(any(debug_assertions, feature = "faults"))]
        let offset_ms = crate::faults::clock_offset_ms();
        #[cfg(not(any(debug_assertions, feature = "faults")))]
        let offset_ms = 0;
        RealClock {
            offset_ms,
            #[cfg(any(debug_assertions, feature = "faults"))]
            drift: crate::faults::Drift::new(platform::monotonic_time()),
        }
    }

    fn read(&self, clock: fn() -> Duration) -> Duration {
        let time = clock();
        #[cfg(any(debug_assertions, feature = "faults"))]
        let time = self.drift.apply(time, platform::monotonic_time());
        time
    }
}

impl Clock for RealClock {
    fn wall_ms(&self) -> u64 {
        let ms = self.read(platform::wall_time).as_millis();
        u64::try_from(ms).unwrap_or(u64::MAX).saturating_add_signed(self.offset_ms)
    }

    fn monotonic(&self) -> Duration {
        self.read(platform::monotonic_time)
    }

    fn boot(&self) -> Duration {
        self.read(platform::boot_time)
    }

    fn thread_time(&self) -> Duration {
        platform::thread_time()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

pub(crate) struct RealEntropy;

impl Entropy for RealEntropy {
    fn fill(&self, buffer: &mut [u8]) {
        // Identifiers and keys are unsafe without it, so there is no fallback.
        getrandom::fill(buffer).expect("cannot read random bytes from the operating system");
    }
}

#[derive(Default)]
pub(crate) struct RealNet {
    max_unsent: Option<u32>,
}

struct RealListener {
    listener: TcpListener,
    local: SocketAddr,
}

impl Net for RealNet {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let bound = listen::bind(address);
            let listener =
                bound.map_err(|e| io::Error::new(e.kind(), format!("cannot listen on {address}: {e}")))?;
            let local = listener.local_addr()?;
            Ok(Box::new(RealListener { listener, local }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            #[allow(clippy::disallowed_methods)]
            let connected = TcpStream::connect(authority).await;
            let stream = connected
                .map_err(|e| io::Error::new(e.kind(), format!("cannot connect to {authority}: {e}")))?;
            stream.set_nodelay(true)?;
            if let Some(bytes) = self.max_unsent
                && let Err(error) = platform::limit_unsent(&stream, bytes)
            {
                tracing::debug!(%error, "cannot limit the unsent bytes of a socket");
            }
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            let found = tokio::net::lookup_host((host, 0)).await;
            let found = found.map_err(|e| io::Error::new(e.kind(), format!("cannot resolve {host}: {e}")))?;
            Ok(found.map(|address| address.ip()).collect())
        })
    }

    fn with_max_unsent(&self, bytes: u32) -> Option<Arc<dyn Net>> {
        Some(Arc::new(RealNet { max_unsent: Some(bytes) }))
    }
}

impl Listener for RealListener {
    fn local(&self) -> SocketAddr {
        self.local
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Connection>, SocketAddr)>> {
        Box::pin(async move {
            let (stream, mut peer) = self.listener.accept().await?;
            // A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`.
            peer.set_ip(peer.ip().to_canonical());
            stream.set_nodelay(true)?;
            Ok((Box::new(accepted::Accepted::new(stream)) as Box<dyn Connection>, peer))
        })
    }

    fn limit_unsent(&self, bytes: u32) {
        if let Err(error) = platform::limit_unsent(&self.listener, bytes) {
            tracing::warn!(%error, "cannot limit the unsent bytes of sockets; slow clients may use more memory");
        }
    }
}

/// The machine's file system.
pub struct RealDisk;

impl RealDisk {
    /// Implements [`Disk::create_new`]. `write` fills and syncs the file.
    fn create_with(path: &Path, write: impl FnOnce(File) -> io::Result<()>) -> io::Result<()> {
        let taken = || io::Error::new(io::ErrorKind::AlreadyExists, format!("{} exists", path.display()));
        if fs::symlink_metadata(path).is_ok() {
            return Err(taken());
        }
        let parent = Self::parent(path);
        let (temp, file) = Self::create_temp(path)?;
        let published = write(file).and_then(|()| Self::publish(&temp, path));
        if let Err(error) = published {
            // Best effort: readers ignore temporary files.
            let _ = fs::remove_file(&temp);
            return Err(if error.kind() == io::ErrorKind::AlreadyExists { taken() } else { error });
        }
        Self::sync_dir(parent).map_err(FlushFailed::wrap)
    }

    fn sync_dir(path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    /// Creates a temporary file next to `path`. Its name ends in `#` and digits, which file-based object
    /// stores treat as an unfinished upload.
    fn create_temp(path: &Path) -> io::Result<(PathBuf, File)> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        loop {
            let mut temp = path.as_os_str().to_owned();
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            temp.push(format!("#{}{number:06}", std::process::id()));
            let temp = PathBuf::from(temp);
            match modes::writing().create_new(true).open(&temp) {
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => continue,
                other => return other.map(|file| (temp, file)),
            }
        }
    }

    /// The temporary path to which a file is written before it replaces `path`.
    fn temp_path(path: &Path) -> PathBuf {
        let mut temp = path.as_os_str().to_owned();
        temp.push(".tmp");
        PathBuf::from(temp)
    }

    /// Renames `temp` to `path`, unless that name is taken.
    fn publish(temp: &Path, path: &Path) -> io::Result<()> {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        match renameat_with(CWD, temp, CWD, path, RenameFlags::NOREPLACE) {
            // The file system does not support the flag. A hard link has the same effect in two steps.
            Err(error) if platform::is_unsupported(error) => {
                fs::hard_link(temp, path)?;
                fs::remove_file(temp)
            }
            other => Ok(other?),
        }
    }

    fn parent(path: &Path) -> &Path {
        match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        }
    }
}

impl Disk for RealDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        if path.is_dir() {
            return Ok(());
        }
        let parent = Self::parent(path);
        if parent != path {
            self.create_dir_all(parent)?;
        }
        match modes::create_dir(path) {
            Ok(()) => Self::sync_dir(parent),
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
            Err(e) => Err(e),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names =
            fs::read_dir(path)?.map(|entry| entry.map(|e| e.path())).collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn read_up_to(&self, path: &Path, limit: usize) -> io::Result<Option<Vec<u8>>> {
        let file = File::open(path)?;
        let about = file.metadata()?;
        if about.is_file() && about.len() > limit as u64 {
            return Ok(None);
        }

        // A pipe or a device has no length, and a file can grow.
        let mut contents = Vec::new();
        file.take((limit as u64).saturating_add(1)).read_to_end(&mut contents)?;
        Ok(if contents.len() <= limit { Some(contents) } else { None })
    }

    fn write_atomic(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let temp = Self::temp_path(path);
        let mut file = modes::writing().create(true).truncate(true).open(&temp)?;
        file.write_all(contents)?;
        file.sync_all()?;
        self.rename(&temp, path)
    }

    fn write_secret(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let temp = Self::temp_path(path);
        // A leftover file may have wider permissions or be open elsewhere.
        self.remove(&temp)?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temp)?;
        file.write_all(contents)?;
        file.sync_all()?;
        self.rename(&temp, path)
    }

    fn read_secret(&self, path: &Path) -> io::Result<Vec<u8>> {
        use rustix::fs::{Mode, OFlags};
        // Opening a named pipe would block.
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK;
        let mut file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        let about = file.metadata()?;
        if about.uid() != rustix::process::geteuid().as_raw() || about.mode() & 0o077 != 0 {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "other users have access to it"));
        }

        let mut contents = Vec::new();
        file.read_to_end(&mut contents)?;
        Ok(contents)
    }

    fn open(&self, path: &Path, create: bool) -> io::Result<Box<dyn DiskFile>> {
        let existed = path.exists();
        let file = modes::writing().read(true).create(create).truncate(false).open(path)?;
        match existed {
            true => drop_page_cache(&file),
            false => Self::sync_dir(Self::parent(path))?,
        }
        Ok(Box::new(RealFile(file)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)?;
        Self::sync_dir(Self::parent(to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
            _ => Ok(()),
        }
    }

    fn create_new(&self, path: &Path, contents: &[Bytes]) -> io::Result<()> {
        Self::create_with(path, |file| bulk::write_cached(file, contents))
    }

    fn create_uncached(&self, path: &Path, contents: &[Bytes]) -> io::Result<()> {
        Self::create_with(path, |file| bulk::write_direct(file, contents))
    }

    fn flush(&self, path: &Path) -> io::Result<()> {
        let file = File::open(path)?;
        file.sync_all().map_err(FlushFailed::wrap)?;
        Self::sync_dir(Self::parent(path)).map_err(FlushFailed::wrap)
    }

    fn make_folder(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        modes::create_dir(path)?;
        let folder = folder::RealFolder::open(path)?;
        folder.sync()?;
        Self::sync_dir(Self::parent(path)).map_err(FlushFailed::wrap)?;
        Ok(Box::new(folder))
    }

    fn open_folder(&self, path: &Path) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(folder::RealFolder::open(path)?))
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        folder::rename_new(from, to)
    }

    fn is_local(&self, path: &Path) -> io::Result<bool> {
        folder::is_local(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let file = modes::writing().read(true).create(true).truncate(false).open(path)?;
        rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
        let meta = file.metadata()?;
        Ok(Box::new(RealLock { identity: (platform::boot_id(), meta.dev(), meta.ino()), _file: file }))
    }
}

/// Evicts a file's clean pages. After a failed sync the page cache can hold data that never reached the
/// disk, and a reader must not rely on it. Dirty pages are kept.
fn drop_page_cache(file: &File) {
    // Advisory, so a failure is ignored.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

#[derive(Debug)]
struct RealFile(File);

impl DiskFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn len_at(&self, path: &Path) -> io::Result<Option<u64>> {
        platform::len_at(&self.0, path)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn read_in_place(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        crate::page_cache::read_in_place(&self.0, offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        match self.0.write_all_at(bytes, offset) {
            // Direct I/O may need a larger alignment on this file system.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                platform::set_direct_io(&self.0, false);
                self.0.write_all_at(bytes, offset)
            }
            result => result,
        }
    }

    fn bypass_cache(&self) {
        // Otherwise each write has to invalidate cached pages.
        drop_page_cache(&self.0);
        platform::set_direct_io(&self.0, true);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

struct RealLock {
    identity: (String, u64, u64),
    _file: File,
}

impl Lock for RealLock {
    fn identity(&self) -> (String, u64, u64) {
        self.identity.clone()
    }
}

/// Raises the soft limit on open files as far as allowed and returns it.
pub fn open_files() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    // The highest per-process limit that kernels allow by default.
    const MAX_OPEN_FILES: u64 = 1 << 20;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let limit = maximum.unwrap_or(MAX_OPEN_FILES).min(MAX_OPEN_FILES);
    let current = current.unwrap_or(MAX_OPEN_FILES);
    // macOS reports no hard limit, but can reject values above `kern.maxfilesperproc`.
    std::iter::successors(Some(limit), |limit| Some(limit / 2).filter(|half| *half > current))
        .find(|limit| setrlimit(Resource::Nofile, Rlimit { current: Some(*limit), maximum }).is_ok())
        .unwrap_or(current)
}
