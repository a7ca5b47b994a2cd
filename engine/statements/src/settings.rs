//! The settings of all of our sessions. They are set explicitly, so that defaults of a role, a database or a server
//! have no effect.

use crate::owner::OWN;

/// Settings that give a value's text the same meaning in all of our sessions, the walsender's included: `name`,
/// `value`. Any role may set them.
#[must_use]
pub const fn session_settings() -> &'static [(&'static str, &'static str)] {
    &[
        ("datestyle", "ISO, MDY"),
        ("intervalstyle", "postgres"),
        ("timezone", "UTC"),
        ("extra_float_digits", "3"),
        ("bytea_output", "hex"),
        ("xmloption", "content"),
        ("lc_monetary", "C"),
        ("array_nulls", "on"),
        ("standard_conforming_strings", "on"),
        // If `pg_temp` were not named at the end, the server would search an application's temporary objects first.
        ("search_path", OWN),
        ("statement_timeout", "0"),
        ("idle_in_transaction_session_timeout", "0"),
        ("idle_session_timeout", "0"),
        ("default_transaction_isolation", "read committed"),
        ("default_transaction_read_only", "off"),
        ("default_transaction_deferrable", "off"),
        ("client_min_messages", "warning"),
        // It takes longer than any of our queries. A wrong estimate or a disabled plan type would start it.
        ("jit", "off"),
        // What the daemon changes in the schema stays on its node.
        ("synapse.ddl", "ignore"),
    ]
}

/// Settings of the sessions that write rows. Each of their statements joins a few thousand keys with an index, and a
/// table's statistics must not change that plan. So the planner makes one generic plan and has no other kind of join to
/// choose. The plan then stays right even if the table was empty when it was made.
pub(crate) const WRITER: &[(&str, &str)] = &[
    ("session_replication_role", "replica"),
    // BEGIN and the statements after it are sent together. If BEGIN fails, this setting keeps them from writing.
    ("default_transaction_read_only", "on"),
    ("row_security", "off"),
    ("plan_cache_mode", "force_generic_plan"),
    ("enable_seqscan", "off"),
    ("enable_hashjoin", "off"),
    ("enable_mergejoin", "off"),
    ("enable_bitmapscan", "off"),
    ("enable_material", "off"),
    // One row less to fetch outweighs the pages of a larger index.
    ("cpu_tuple_cost", "10"),
    ("max_parallel_workers_per_gather", "0"),
];

/// Lets the session wait for a lock at most half as long as applications wait before they look for a deadlock. A
/// session looks for a deadlock only once, when it has waited for a while. If the application completes the deadlock
/// after our session has looked, the application finds it, and fails. With the shorter wait our session gives way
/// first.
pub(crate) const GIVE_WAY_SQL: &str = "SELECT set_config('lock_timeout', least(l.setting::int, d.setting::int / 2)::text, false) \
     FROM pg_settings l, pg_settings d WHERE l.name = 'lock_timeout' AND d.name = 'deadlock_timeout'";

/// The deadlock timeout of our sessions, in milliseconds. It is below the server's default of a second, so that our
/// sessions find a deadlock first and are its victims. Only a superuser, or a role that was granted it, may set it.
pub(crate) const DEADLOCK_TIMEOUT_SQL: &str = "SET deadlock_timeout = '100'";

/// Settings as a connection's `options`. A function of an application may run `RESET ALL`, which goes back to these.
pub(crate) fn options<'s>(settings: impl Iterator<Item = &'s (&'s str, &'s str)>) -> String {
    settings.fold(String::new(), |options, (name, value)| {
        let value = value.replace('\\', "\\\\").replace(' ', "\\ ");
        format!("{options} -c {name}={value}")
    })
}
