//! The clients of the test broker: their connections, requests and responses.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Decodable, Request};
use millrace_metadata::{Image, TopicIds, apply, plan};
use millrace_replica::ConnectionId;

use super::{Message, World};
use crate::call::Answer;
use crate::connection::{Connection, ConnectionEvent};
use crate::connection_state::Origin;
use crate::testing::LISTENER;

impl World {
    pub(crate) fn connect(&mut self) -> ConnectionId {
        self.connect_as(millrace_types::Principal::anonymous())
    }

    pub(crate) fn connect_as(&mut self, principal: millrace_types::Principal) -> ConnectionId {
        self.next_connection += 1;
        let id = ConnectionId(self.next_connection);
        let origin = Origin { principal, ..Origin::plaintext(Arc::from(LISTENER), Arc::from("127.0.0.1")) };
        self.connections.insert(id, Connection::new(id, origin, Arc::clone(&self.shared)));
        id
    }

    pub(crate) fn connection(&self, id: ConnectionId) -> &Connection {
        &self.connections[&id]
    }

    pub(crate) fn connection_mut(&mut self, id: ConnectionId) -> &mut Connection {
        self.connections.get_mut(&id).expect("the connection is open")
    }

    pub(crate) fn disconnect(&mut self, id: ConnectionId) {
        self.messages.push_back(Message::Connection(id, ConnectionEvent::Closed));
        self.run();
        self.connections.remove(&id);
    }

    /// Delivers a frame and runs until no work is left.
    pub(crate) fn frame(&mut self, connection: ConnectionId, frame: Bytes) {
        assert!(
            self.connections[&connection].wants_frames(),
            "the host delivers frames only when the connection accepts them"
        );
        self.messages.push_back(Message::Connection(connection, ConnectionEvent::Frame(frame)));
        self.run();
    }

    /// Sends a request under a correlation id.
    pub(crate) fn send<R: Request>(&mut self, connection: ConnectionId, version: i16, correlation: i32, request: &R) {
        let mut frame = BytesMut::new();
        frame.put_i16(R::KEY);
        frame.put_i16(version);
        frame.put_i32(correlation);
        frame.put_i16(4);
        frame.put_slice(b"test");
        if ApiKey::try_from(R::KEY).expect("known key").request_header_version(version) >= 2 {
            frame.put_u8(0);
        }
        request.encode(&mut frame, version).expect("the request is encoded");
        self.frame(connection, frame.freeze());
    }

    /// Takes the oldest response; returns its correlation id and its body.
    pub(crate) fn receive_bytes(&mut self, connection: ConnectionId) -> Option<(i32, Bytes)> {
        let mut frame = self.sent.get_mut(&connection)?.pop_front()?;
        assert_eq!(frame.get_i32(), i32::try_from(frame.len()).expect("small"), "the length prefix");
        Some((frame.get_i32(), frame))
    }

    /// Takes the oldest response and decodes it as the response to an `R`. Returns it with its correlation id.
    pub(crate) fn receive<R: Request>(&mut self, connection: ConnectionId, version: i16) -> Option<(i32, R::Response)> {
        let (correlation, mut body) = self.receive_bytes(connection)?;
        let key = ApiKey::try_from(R::KEY).expect("known key");
        if key != ApiKey::ApiVersions && key.response_header_version(version) >= 1 {
            assert_eq!(body.get_u8(), 0, "no tagged fields");
        }
        let response = R::Response::decode(&mut body, version).expect("the response is decoded");
        assert!(body.is_empty(), "nothing follows the response");
        Some((correlation, response))
    }

    /// Sends a request and takes its response, which must arrive at once.
    pub(crate) fn request<R: Request>(&mut self, connection: ConnectionId, version: i16, request: &R) -> R::Response {
        self.send(connection, version, 77, request);
        let (correlation, response) = self.receive::<R>(connection, version).expect("a response");
        assert_eq!(correlation, 77);
        response
    }

    /// Like [`Self::request`], but also carries out the request's metadata commands.
    pub(crate) fn request_change<R: Request>(
        &mut self,
        connection: ConnectionId,
        version: i16,
        request: &R,
    ) -> R::Response {
        self.send(connection, version, 1, request);
        while let Some((from, command)) = self.commands.pop_front() {
            let mut image = Image::clone(&self.shared.directory.image());
            let planned = plan(&image, &mut TopicIds::new((100 + connection.0).into()), command);
            if let Some(entry) = &planned.entry {
                apply(&mut image, entry).unwrap();
            }
            self.shared.directory.publish_image(image.into());
            self.answer(from, Answer::Metadata(planned.result));
            self.run();
        }
        self.receive::<R>(connection, version).expect("a response").1
    }

    /// Returns the reason for which the core closed the connection.
    pub(crate) fn closed(&self, connection: ConnectionId) -> Option<&'static str> {
        self.closed.get(&connection).copied()
    }
}
