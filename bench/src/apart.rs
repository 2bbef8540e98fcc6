//! A thread with a runtime of its own.

use anyhow::{Context, Result};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Runs tasks beside the caller's thread. When it is dropped they are, too.
#[derive(Debug)]
pub(crate) struct Apart {
    pub(crate) runtime: Handle,
    _running: oneshot::Sender<()>,
}

impl Apart {
    pub(crate) async fn start(name: &str) -> Result<Apart> {
        let (running, ended) = oneshot::channel::<()>();
        let (made, handle) = oneshot::channel();
        // It is made where it is dropped: another runtime's task may not drop one.
        let run = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = made.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(ended);
            }
            Err(error) => _ = made.send(Err(error)),
        };
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
        thread.context("cannot start a thread")?;
        Ok(Apart {
            runtime: handle.await?.context("cannot make a runtime")?,
            _running: running,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tasks_run_while_the_caller_is_busy_and_end_with_it() {
        let apart = Apart::start("apart").await.unwrap();
        let (ran, heard) = std::sync::mpsc::channel();
        let task = apart.runtime.spawn(async move {
            ran.send(()).unwrap();
            std::future::pending::<()>().await;
        });
        heard.recv().unwrap();
        drop(apart);
        assert!(task.await.unwrap_err().is_cancelled());
    }
}
