//! Starts the server's own threads.

/// The largest number of I/O threads that a setting can ask for.
pub const IO_THREADS_MAX: usize = 64;

/// Starts a named thread with a small stack.
pub fn spawn_named(
    name: &str,
    run: impl FnOnce() + Send + 'static,
) -> std::io::Result<std::thread::JoinHandle<()>> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .stack_size(512 << 10)
        .spawn(run)
}
