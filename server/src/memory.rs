//! Memory that a node has not needed for a while goes back to the system: it may run in a process that
//! has other uses for it.

use std::time::Duration;

use highwater_record::BufferPool;

/// Trims the pool for ever. Runs on shard 0's own task set; another thread waits for the system.
pub(crate) async fn release(pool: BufferPool, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let pool = pool.clone();
        if let Ok(bytes @ 1..) = tokio::task::spawn_blocking(move || pool.trim()).await {
            tracing::debug!(bytes, "memory released");
        }
    }
}
