//! Opens a stream that is ready for requests: connected, logged in, and with a protocol that the server allows.

use std::time::Duration;

use bytes::BytesMut;
use memring_protocol::binary::{BinaryRequest, TEXT_GREETING};
use tokio::time::timeout;

use crate::error::Error;
use crate::transport::access::Access;
use crate::transport::login::text_round_trip;
use crate::transport::stream::Stream;
use crate::wire::answer::Answer;
use crate::wire::binary::round_trip;

/// The message that a server at its connection limit sends before it closes the connection, in either protocol.
const TOO_MANY_CONNECTIONS: &str = "Too many open connections";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    Text,
    Binary,
}

/// Opens a text connection. Without a login nothing is sent.
pub(crate) async fn open_text(server: &str, access: &Access, deadline: Duration) -> Result<Stream, Error> {
    open(server, access, deadline, async |stream| {
        if let Some(login) = &access.login {
            login.on(stream).await?;
        }
        Ok(())
    })
    .await
}

/// Opens a binary connection, and checks that the server answers in that protocol.
pub(crate) async fn open_binary(server: &str, access: &Access, deadline: Duration) -> Result<Stream, Error> {
    open(server, access, deadline, async |stream| {
        let mut version = BytesMut::new();
        BinaryRequest::Version.put(&mut version);
        round_trip(stream, &version, |_| ()).await?;
        if let Some(login) = &access.login {
            login.on_binary(stream).await?;
        }
        Ok(())
    })
    .await
}

/// Prefers text, which has more commands, and falls back to binary if the server hangs up on the greeting.
pub(crate) async fn open_either(
    server: &str,
    access: &Access,
    deadline: Duration,
) -> Result<(Stream, Protocol), Error> {
    let greeted = open(server, access, deadline, async |stream| {
        match (text_round_trip(stream, TEXT_GREETING).await?, &access.login) {
            (Answer::Refused(message), _) if message == TOO_MANY_CONNECTIONS => Err(Error::Refused(message)),
            (answer, Some(login)) => login.after_version(&answer, stream).await.map(drop),
            (_, None) => Ok(()),
        }
    });
    match greeted.await {
        Err(Error::Closed | Error::Broken(_)) => {}
        result => return result.map(|stream| (stream, Protocol::Text)),
    }
    match open_binary(server, access, deadline).await {
        // A text proxy may hang up on any command that it does not forward.
        Err(error) if error.is_server_failure() => Ok((open_text(server, access, deadline).await?, Protocol::Text)),
        result => result.map(|stream| (stream, Protocol::Binary)),
    }
}

async fn open(
    server: &str,
    access: &Access,
    deadline: Duration,
    handshake: impl AsyncFnOnce(&mut Stream) -> Result<(), Error>,
) -> Result<Stream, Error> {
    let mut stream = Stream::connect(server, access, deadline).await?;
    let result = timeout(deadline, handshake(&mut stream)).await.map_err(|_elapsed| Error::Deadline(deadline))?;
    result.map_err(|error| error.of_server(server))?;
    Ok(stream)
}
