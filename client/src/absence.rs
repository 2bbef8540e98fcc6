//! Requests that only one broker can answer, which may be dead.
//!
//! A machine that has lost its power or its network closes no connection. The other brokers miss it
//! long before a request times out, and leave it out of their metadata.

use std::time::Duration;

use highwater_protocol::Call;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, Lane, brokers_only};
use crate::connection::Connection;
use crate::error::{CallError, ConnectError};

/// How often the others are asked about a broker that owes an answer.
const LOOK_INTERVAL: Duration = Duration::from_millis(400);

/// How long the others are given to miss a controller that cannot be reached from here. Until they do,
/// what they forward to it is lost.
const MISSED_WITHIN: Duration = Duration::from_secs(3);

impl Cluster {
    /// Asks a broker, and waits for it while the metadata name it. Only for what changes nothing.
    pub(crate) async fn call_broker<C: Call>(
        &self,
        broker: i32,
        request: &C,
    ) -> Result<(Connection, C::Answer), CallError> {
        let asking = async {
            let connection = self.connection(broker, Lane::Control).await?;
            let answer = connection.call(request).await?;
            Ok((connection, answer))
        };
        tokio::select! {
            biased;
            answered = asking => answered,
            () = self.missed(broker) => Err(ConnectError::UnknownBroker { broker }.into()),
        }
    }

    /// A connection to the controller; brokers forward, so any other will do if it is unknown or
    /// gone. It has just answered: a change that gets no answer cannot be sent again.
    pub(crate) async fn controller_connection(&self) -> Result<Connection, CallError> {
        if self.metadata().generation == 0 {
            self.refresh(&[]).await?;
        }
        let probe = brokers_only();
        if let Some(broker) = self.metadata().controller {
            match self.call_broker(broker, &probe).await {
                Ok((connection, _)) => return Ok(connection),
                // If it is not missed, the others do reach it.
                Err(_) => timeout(MISSED_WITHIN, self.missed(broker)).await.ok(),
            };
        }
        Ok(self.call_any(&probe).await?.0)
    }

    /// Ends when the metadata do not name a broker.
    pub(crate) async fn missed(&self, broker: i32) {
        while self.metadata().brokers.contains_key(&broker) {
            sleep(LOOK_INTERVAL).await;
            if let Err(error) = self.refresh(&[]).await {
                tracing::debug!(%error, "no metadata");
            }
        }
    }
}
