//! A TCP proxy between two processes, whose connections can be cut.

use std::io::copy;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// Forwards connections to another address.
pub struct Proxy {
    /// The address that the proxy listens on.
    pub address: String,
    links: Arc<Mutex<Vec<TcpStream>>>,
    target: Arc<Mutex<Option<String>>>,
}

impl Proxy {
    /// Starts the proxy; it forwards no connection before it has a target.
    pub fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let links = Arc::<Mutex<Vec<TcpStream>>>::default();
        let target = Arc::<Mutex<Option<String>>>::default();
        let kept = Arc::clone(&links);
        let to = Arc::clone(&target);
        std::thread::spawn(move || {
            for from in listener.incoming().map_while(Result::ok) {
                let to = to.lock().expect("no panic").clone().map(TcpStream::connect);
                let Some(Ok(to)) = to else { continue };
                let clone = |stream: &TcpStream| stream.try_clone().expect("a descriptor");
                kept.lock().expect("no panic").extend([clone(&from), clone(&to)]);
                for (mut reader, mut writer) in [(clone(&from), clone(&to)), (to, from)] {
                    std::thread::spawn(move || {
                        let _ended = copy(&mut reader, &mut writer);
                        let _gone = writer.shutdown(Shutdown::Both);
                    });
                }
            }
        });
        Self { address, links, target }
    }

    /// Sets the address to which connections are forwarded.
    pub fn set_target(&self, target: &str) {
        *self.target.lock().expect("no panic") = Some(target.to_owned());
    }

    /// Closes every connection; new ones are still forwarded.
    pub fn cut(&self) {
        for link in self.links.lock().expect("no panic").drain(..) {
            let _gone = link.shutdown(Shutdown::Both);
        }
    }
}
