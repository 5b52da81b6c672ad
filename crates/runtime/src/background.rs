//! The threads that work for an event loop.

use std::io;
use std::thread::JoinHandle;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

use crate::allocator;
use crate::run::RuntimeConfig;

/// Threads for jobs that block. They are started as they are needed.
pub(crate) struct Pool(Option<Runtime>);

impl Pool {
    pub fn new(name: &str, threads: usize) -> io::Result<Self> {
        Builder::new_current_thread().max_blocking_threads(threads.max(1)).thread_name(name).build().map(Some).map(Self)
    }

    pub fn spawn(&self, job: impl FnOnce() + Send + 'static) {
        self.0.as_ref().expect("it is there until the pool is dropped").spawn_blocking(|| {
            job();
            allocator::release_thread_pages();
        });
    }
}

impl Drop for Pool {
    /// Does not wait for reads that hang in a failing disk.
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Separate pools, so that work for the CPU and work for the disk do not queue behind each other.
pub(crate) struct Background {
    pub reads: Pool,
    /// A prefetch holds up a whole connection, so it must not queue behind reads of data, which may be on a much slower disk.
    pub prefetch: Pool,
    pub compression: Pool,
    /// One thread for asynchronous tasks: connecting, the admin socket, and signals.
    pub tasks: Handle,
    /// That thread ends when the sender is dropped.
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Background {
    pub fn start(config: &RuntimeConfig) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (tasks, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        let run = async {
            let _ = stopped.await;
            // Lets the last replies to admin commands be written.
            tokio::task::yield_now().await;
        };
        Ok(Self {
            reads: Pool::new("disk-read", config.read_threads)?,
            prefetch: Pool::new("prefetch", config.read_threads)?,
            compression: Pool::new("compress", config.compression_threads)?,
            tasks,
            thread: Some((
                stop,
                std::thread::Builder::new().name("tasks".into()).spawn(move || runtime.block_on(run))?,
            )),
        })
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}
