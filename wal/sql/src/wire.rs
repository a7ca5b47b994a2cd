use synapse_wal_client::tls::server_end_point;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// A connection on which the startup message may be sent: without TLS, or with it.
pub(crate) type Wire<S> = Either<S, Box<TlsStream<S>>>;

/// `tls-server-end-point` of the server's certificate, when there is TLS and the certificate has one.
pub(crate) fn end_point<S>(wire: &Wire<S>) -> Option<Vec<u8>> {
    let Wire::Right(stream) = wire else {
        return None;
    };
    let shown = stream.get_ref().1.peer_certificates()?.first()?;
    server_end_point(shown)
}
