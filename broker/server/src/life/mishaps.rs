//! Kills or pauses a broker that shares its process with others, as SIGKILL and SIGSTOP would. `millrace dev` uses this.

use std::sync::Arc;
use std::sync::mpsc::channel;

use tokio::runtime::Handle;

use super::shutdown::RunningBroker;

impl RunningBroker {
    /// Ends the broker without a handover, a response or a marker of a clean stop. Its next start runs the recovery.
    pub async fn kill(self, stop_http: impl Future<Output = ()>) {
        self.shared.life.set_ready(false);
        self.shared.arbiters.watchdog.stop();
        for task in &self.accepting {
            task.abort();
        }
        self.arbiters.stop();
        self.shared.clients.hang_ups.hang_up_all();
        self.peers.into_iter().for_each(|peers| peers.stop());
        self.shared.store.stop();
        stop_http.await;
        // The next start must not meet a thread of this one at its files.
        let storage = self.storage;
        let _unflushed = actix_rt::task::spawn_blocking(move || storage.handle().stop()).await;
        self.shared.audit.close();
    }

    /// Calls `meanwhile` while the threads that serve sockets stand still: the calling one, those of the server, and
    /// those of `others`. The kernel still accepts connections and bytes.
    pub fn paused<T>(&self, others: &[Handle], meanwhile: impl FnOnce() -> T) -> T {
        let watchdog = &self.shared.arbiters.watchdog;
        let _closed = watchdog.gate.write();
        let (arrived, arrivals) = channel::<()>();
        let stand_still = || {
            let watchdog = Arc::clone(watchdog);
            let arrived = arrived.clone();
            async move {
                drop(arrived);
                drop(watchdog.gate.read());
            }
        };
        self.arbiters.spawn_on_each(stand_still);
        for runtime in self.peers.iter().flat_map(|peers| &peers.runtimes).chain(others) {
            runtime.spawn(stand_still());
        }
        drop(arrived);
        let _all_have_arrived = arrivals.recv();
        meanwhile()
    }
}
