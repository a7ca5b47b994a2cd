//! Who belongs to the cluster, and who is alive, in a running daemon.
//!
//! *What it is.* [`Membership`] runs the metadata log of this node. `founding` begins the log once all nodes can take
//! part in it. `entering` makes a node a member before it takes its copy, `removing` removes one,
//! and `removed` keeps it out. `duties` says to the others what they wait for.
//! `admitting` gives new nodes a certificate for a one-time token, `certificates` keeps that of this node valid, and
//! `authorities` does what operators ask for. `renewing` runs in an endpoint without a server, and `endpoints` answers it.
//! [`presence`] says which nodes are alive, and `giving_up` what becomes of those that are away for too long.
//! `alike` compares how the nodes' servers compute, `oids` their types, and `past` notices a cell that has gone back in time.
//! `distance` measures the round trips between regions.
//!
//! *The picture.* Floor 7, above the links, which carry its messages. The parts of the daemon read the members from
//! [`Shared::members`](synapse_engine_context::shared::Shared::members). Before the log is founded, that list comes from the
//! configuration and the links.
//!
//! *The laws.* What a node has said to the others, it still knows after a crash. A node that was removed gets no data and
//! gives none.
//!
//! *What it is not.* It decides nothing about rows. The steps by which members come and go are in
//! [`Members`](synapse_engine_replication::Members).
//!
//! *Where to start.* [`Membership::run`].

mod admitting;
mod alike;
mod authorities;
mod carrier;
mod certificates;
mod distance;
mod duties;
mod endpoints;
mod entering;
mod founding;
mod giving_up;
mod leases;
mod membership;
mod messages;
mod oids;
mod past;
pub mod presence;
mod removed;
mod removing;
mod renewing;
mod respondents;
mod settings;
mod token;
mod vacating;
mod view;
mod writer;

pub use admitting::{Introduction, Newcomer, NotAdmitted, fetch_certificate, fetch_outline};
pub use alike::Unlike;
pub use authorities::{AuthorityView, CertificateView, CertificatesView, Revoked};
pub use distance::RoundTrips;
pub use leases::Held;
pub use membership::{Membership, own_address};
pub use messages::Removal;
pub use oids::{common_oids, differing_oids};
pub use removing::NotChanged;
pub use renewing::keep_certificate;
pub use respondents::{Malformed, Request, Respondent, Response, Subject, Unanswered};
pub use token::{InvalidToken, JoinToken, Secret};
pub use vacating::{Vacancies, give_up_vacancy, is_vacant, vacate};
pub use view::{LogView, MemberView, RegionView, View};
