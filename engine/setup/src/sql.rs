//! The statements of `sql/`, in the order in which they run.

use std::collections::BTreeSet;

use synapse_engine_identity::fill_in_locks;

/// The daemon's role.
pub(crate) const ROLE: &str = include_str!("../sql/role.sql");
/// The rights for base backups.
pub(crate) const BACKUP: &str = include_str!("../sql/backup.sql");
/// Schema and tables.
pub(crate) const SCHEMA: &str = include_str!("../sql/schema.sql");
/// What keeps this schema out of the publications of others.
const SUBSCRIBERS: &str = include_str!("../sql/subscribers.sql");
/// How views are defined.
const VIEW: &str = include_str!("../sql/view.sql");
/// What keeps changes of rights and the daemon apart.
const GRANTS: &str = include_str!("../sql/grants.sql");
/// Functions that give tables a replica identity.
pub(crate) const IDENTITY: &str = include_str!("../sql/identity.sql");
/// The windows of sequences.
const WINDOWS: &str = include_str!("../sql/sequence/windows.sql");
/// Functions that move sequences there.
const PLACE: &str = include_str!("../sql/sequence/place.sql");
/// The sequences of nodes that join or leave.
const MEMBERS: &str = include_str!("../sql/sequence/members.sql");
/// The sequences of the writer.
const WRITER: &str = include_str!("../sql/sequence/writer.sql");
/// The triggers on tables that a sequence numbers.
const GUARD: &str = include_str!("../sql/sequence/guard.sql");
/// One pass over all tables and sequences.
pub(crate) const SWEEP: &str = include_str!("../sql/sweep.sql");
/// Functions that are run when rows are written.
pub(crate) const FUNCTIONS: &str = include_str!("../sql/functions.sql");
/// The event trigger.
pub(crate) const EVENT: &str = include_str!("../sql/event.sql");
/// The table and the event trigger that note what is dropped.
pub(crate) const DROP: &str = include_str!("../sql/drop.sql");
/// The event triggers that tell the stream of a schema's new name, and note that of a column.
const RENAME: &str = include_str!("../sql/rename.sql");
/// What only a table's owner may do.
pub(crate) const TABLES: &str = include_str!("../sql/tables.sql");
/// The function that the fence of a joining node calls.
pub(crate) const FENCE: &str = include_str!("../sql/fence.sql");
/// The function that sets a conflict policy, and what it needs.
pub(crate) const POLICY: &str = include_str!("../sql/policy.sql");
/// What is seen of the cluster in SQL.
pub(crate) const CLUSTER: &str = include_str!("../sql/cluster.sql");
/// What endpoints and their clients need.
const ENDPOINT: &str = include_str!("../sql/endpoint.sql");
/// An expression: whether `synchronous_standby_names` waits for each of its names. Otherwise another standby can release a
/// commit in the place of capture.
pub const WAITS_FOR_ALL_STANDBYS: &str = include_str!("../sql/standbys.sql");
/// What a new writer does to unlogged tables.
const UNLOGGED: &str = include_str!("../sql/unlogged.sql");
/// Functions that run at a commit.
const COMMIT: &str = include_str!("../sql/commit.sql");
/// A writer's turn ends with its term.
const TERM: &str = include_str!("../sql/ddl/term.sql");
/// What keeps writes to the writer.
const ONE_WRITER: &str = include_str!("../sql/one_writer.sql");
/// What lets the server's settings follow the writer's.
const SETTINGS: &str = include_str!("../sql/settings.sql");
/// What lets the jobs of extensions follow the writer.
const JOBS: &str = include_str!("../sql/jobs.sql");
/// A query for one array: what a server needs to run the jobs of this one.
pub const JOB_SETTINGS: &str = include_str!("../sql/job_settings.sql");
/// What no peer has.
const ONLY_HERE: &str = include_str!("../sql/only_here.sql");
/// How endpoints learn of new code before it can run.
const CODE: &str = include_str!("../sql/code.sql");
/// What keeps applications from our advisory locks.
const LOCKS: &str = include_str!("../sql/locks.sql");
/// Sharded and reference tables.
const SHARDS: [&str; 37] = [
    include_str!("../sql/shard/placement.sql"),
    include_str!("../sql/shard/kinds.sql"),
    include_str!("../sql/shard/tenants.sql"),
    include_str!("../sql/shard/foreign_keys.sql"),
    include_str!("../sql/shard/obstacles.sql"),
    include_str!("../sql/shard/moves.sql"),
    include_str!("../sql/shard/parts.sql"),
    include_str!("../sql/shard/broadcast.sql"),
    include_str!("../sql/shard/reference.sql"),
    include_str!("../sql/shard/follow.sql"),
    include_str!("../sql/shard/carry.sql"),
    include_str!("../sql/shard/lend.sql"),
    include_str!("../sql/shard/borrow.sql"),
    include_str!("../sql/shard/draws.sql"),
    include_str!("../sql/shard/changed.sql"),
    include_str!("../sql/shard/queries.sql"),
    include_str!("../sql/shard/sizes.sql"),
    include_str!("../sql/shard/views.sql"),
    include_str!("../sql/shard/spool.sql"),
    include_str!("../sql/shard/defaults.sql"),
    include_str!("../sql/shard/forward.sql"),
    include_str!("../sql/shard/fire.sql"),
    include_str!("../sql/shard/clock.sql"),
    include_str!("../sql/shard/claims.sql"),
    include_str!("../sql/shard/drawers.sql"),
    include_str!("../sql/shard/skips.sql"),
    include_str!("../sql/shard/keys.sql"),
    include_str!("../sql/shard/lookups.sql"),
    include_str!("../sql/shard/children.sql"),
    include_str!("../sql/shard/guard.sql"),
    include_str!("../sql/shard/departures.sql"),
    include_str!("../sql/shard/renew.sql"),
    include_str!("../sql/shard/points.sql"),
    include_str!("../sql/shard/ids.sql"),
    include_str!("../sql/shard/order.sql"),
    include_str!("../sql/shard/locks.sql"),
    include_str!("../sql/shard/homes.sql"),
];
/// The change feed.
const FEED: &str = include_str!("../sql/feed.sql");
/// What everybody may use of them.
const SHARD_GRANTS: &str = include_str!("../sql/shard/grants.sql");
/// A further part of [`FACTS`].
const KIND_FACTS: &str = "UNION ALL SELECT object, 'kind', concat_ws(' ', upper(kind), 'BY ' || quote_ident(shard_key), \
    CASE WHEN tenant IS NOT NULL THEN 'BY SCHEMA' END, CASE WHEN per_cell THEN 'PER CELL' END, \
    CASE WHEN form ~ 'child' THEN 'AS A CHILD' END), 'all' FROM relations r JOIN synapse.all_kinds ON relation = r.oid";
/// Keeps all of this out of `pg_dump`.
const DUMP: &str = include_str!("../sql/dump.sql");
/// What a restored server does before it is detached.
pub(crate) const RESTORED: &str = include_str!("../sql/restored.sql");
/// The last step of a detach.
pub(crate) const LEAVE: &str = include_str!("../sql/leave.sql");
/// The publication.
pub(crate) const PUBLICATION: &str = include_str!("../sql/publication.sql");
/// Reads all tables and what is known about them, one JSON text in each row. `{version}` stands for [`VERSION`].
pub(crate) const CATALOG: &str = include_str!("../sql/catalog.sql");
/// The expression for the version of the definition of the table `rel`.
pub(crate) const VERSION: &str = include_str!("../sql/version.sql");
/// Settings, role and counts, as one row.
pub(crate) const SERVER: &str = include_str!("../sql/server.sql");

/// `{wanted}` is a condition on `partrelid`.
const HASHED_ENUMS: &str = include_str!("../sql/hashed_enums.sql");

/// `{wanted}` is an array of names.
const UNFIT_EXTENSIONS: &str = include_str!("../sql/unfit_extensions.sql");

/// Reserves the OIDs of types. `{oids}` stands for an array of them.
pub(crate) const RESERVE: &str = include_str!("../sql/reserve.sql");

/// What the catalogue says of objects and roles. Its braces are filled in below.
const FACTS: &str = include_str!("../sql/facts.sql");
/// The definition of the trigger `t`, without what `synapse.extend_conditions` has added.
const TRIGGER: &str = r"regexp_replace(regexp_replace(pg_get_triggerdef(t.oid),
    ' WHEN [(]{3}strpos[^ ]+synapse[.]ddl_forwarded[^=]+= 0[)] AND COALESCE[(](.*)[)]{3} EXECUTE ', E' WHEN (\\1) EXECUTE '),
    ' WHEN [(]{2}strpos[^ ]+synapse[.]ddl_forwarded[^=]+= 0[)]{2}', '')";
/// A pattern for the names that PostgreSQL prints with quotes only since 16 or 17.
const NEW_KEYWORD: &str = r#""(json(_(array|arrayagg|exists|object|objectagg|query|scalar|serialize|table|value))?|merge_action|system_user)""#;
/// Tables and functions for schema changes that travel.
const DDL: [&str; 28] = [
    include_str!("../sql/ddl/state.sql"),
    include_str!("../sql/ddl/scripts.sql"),
    include_str!("../sql/ddl/scan.sql"),
    include_str!("../sql/ddl/source.sql"),
    include_str!("../sql/ddl/names.sql"),
    include_str!("../sql/ddl/extensions.sql"),
    include_str!("../sql/ddl/majority.sql"),
    include_str!("../sql/ddl/turn.sql"),
    include_str!("../sql/ddl/portable.sql"),
    include_str!("../sql/ddl/proof.sql"),
    include_str!("../sql/ddl/unique.sql"),
    include_str!("../sql/ddl/refresh.sql"),
    include_str!("../sql/ddl/replay.sql"),
    include_str!("../sql/ddl/rewrite.sql"),
    include_str!("../sql/ddl/conflicts.sql"),
    include_str!("../sql/ddl/history.sql"),
    include_str!("../sql/ddl/audit.sql"),
    include_str!("../sql/ddl/presets.sql"),
    include_str!("../sql/ddl/trust.sql"),
    include_str!("../sql/ddl/oids.sql"),
    include_str!("../sql/ddl/unfit.sql"),
    include_str!("../sql/import.sql"),
    // In an upgrade its event triggers fire for the rest of this script, so all that they call comes before it.
    include_str!("../sql/ddl/capture.sql"),
    include_str!("../sql/ddl/fence.sql"),
    include_str!("../sql/ddl/versions.sql"),
    include_str!("../sql/ddl/roles.sql"),
    include_str!("../sql/ddl/role_replay.sql"),
    include_str!("../sql/join.sql"),
];
/// Their event triggers, and what everybody may call.
const DDL_TRIGGERS: &str = include_str!("../sql/ddl/triggers.sql");
/// What the daemon calls of them, and for the writer.
pub(crate) const DDL_FUNCTIONS: &str = "synapse.accepts_key, synapse.replay, synapse.end_job, synapse.ddl_request, \
    synapse.await_ddl, synapse.has_wal_grown, synapse.is_open, synapse.fences, synapse.raise_fences, synapse.take_over_gates, \
    synapse.lower_fences, synapse.gate, synapse.let_daemon_pass, synapse.role_digest, synapse.follow_password, \
    synapse.free_capture, synapse.replay_roles, synapse.role_digests, synapse.empty_unlogged, synapse.only_here, \
    synapse.hba_rules, synapse.hba_files, synapse.role_names, \
    synapse.read_by_view, synapse.begin_refreshes, synapse.is_writer, synapse.await_code, synapse.is_local_schema, \
    synapse.write_kinds, synapse.copy_kinds, synapse.change_kinds, synapse.obstacles, synapse.row_checks, \
    synapse.refuse_misplaced, \
    synapse.await_transactions, synapse.keep_shards, synapse.spell_served, synapse.unsettled_table, \
    synapse.hold_schema, synapse.keep_all, synapse.admit, synapse.tables_with_rows, \
    synapse.carry, synapse.inherit_turn, synapse.pause_triggers, synapse.pause_domain_checks, \
    synapse.end_intruders, synapse.hold_for_point, synapse.mark_point, synapse.used_ids, synapse.other_databases, synapse.take_restored, \
    synapse.sequences_of, synapse.ids_ahead, synapse.ids_met, synapse.pass_id, \
    synapse.is_unique, synapse.skip_own_ids, synapse.known_skips, synapse.note_skips, \
    synapse.lend, synapse.want_spares, synapse.await_spares, synapse.place_spares, synapse.plan_recalls, \
    synapse.end_recall, synapse.await_borrowers, synapse.loan_requests, synapse.take_loan, synapse.answer_borrowers, \
    synapse.end_blocks, synapse.hear_setval, synapse.wanted_spares, synapse.replace_spares, synapse.use_spare, \
    synapse.give_up_spares, synapse.holds_in_all_cells, synapse.is_per_cell, synapse.sweep_claims, \
    synapse.spell_shard, synapse.followed_key, synapse.key_type_of, synapse.renew_guards, synapse.is_shared_by_cells, \
    synapse.all_roles, synapse.plan_schema, synapse.defer_constraints, synapse.plan_statistics, synapse.take_steps, synapse.fill_views, \
    synapse.begin_history, synapse.catch_up, synapse.take_history, synapse.audited, synapse.all_mappings, \
    synapse.all_oids, synapse.take_oids, synapse.is_importing, \
    synapse.end_own_writes, synapse.cell_settings, synapse.file_settings, synapse.plan_setting, synapse.end_settings, \
    synapse.configuration_files, synapse.take_jobs, synapse.job_settings, synapse.unloaded_workers, \
    synapse.lost_at_restart, \
    synapse.full_tablespaces, \
    synapse.share_publications, synapse.may_read_feeds, synapse.may_read_feed_of";

/// All that only a superuser can create, but for the publication.
pub(crate) fn objects() -> String {
    let facts = FACTS
        .replace(
            "{daemon}",
            "has_function_privilege(oid, 'synapse.sweep(boolean)'::regprocedure, 'EXECUTE')",
        )
        .replace("{wanted}", "c.oid = ANY (p_objects)")
        .replace("{kinds}", "")
        .replace("{with roles}", "false");
    let ddl = DDL.join("\n").replace("{facts}", &facts);
    let due = "ARRAY(SELECT unnest(ARRAY[own, of_array]) FROM synapse.due_oids)";
    let ddl = ddl.replace("{new keyword}", NEW_KEYWORD);
    let hashed = HASHED_ENUMS.replace("{wanted}", "partrelid = p_table");
    let ddl = ddl.replace("{hashed enums}", hashed.trim_end());
    let ddl = ddl.replace("{unfit extensions}", &UNFIT_EXTENSIONS.replace("{wanted}", "p_names"));
    let ddl = ddl.replace("{reserve}", RESERVE.replace("{oids}", due).trim_end());
    // EVENT takes the functions before it from PUBLIC.
    let all = [
        SCHEMA,
        SUBSCRIBERS,
        VIEW,
        GRANTS,
        IDENTITY,
        WINDOWS,
        PLACE,
        MEMBERS,
        WRITER,
        SWEEP,
        FUNCTIONS,
        &ddl,
        COMMIT,
        TERM,
        ONE_WRITER,
        SETTINGS,
        &JOBS.replace("{job settings}", JOB_SETTINGS),
        &SHARDS.join("\n"),
        GUARD,
        UNLOGGED,
        ONLY_HERE,
        CODE,
        LOCKS,
        FEED,
        EVENT,
        DROP,
        RENAME,
        FENCE,
        TABLES,
        POLICY,
        CLUSTER,
        &ENDPOINT.replace("{waits for all}", WAITS_FOR_ALL_STANDBYS),
        DDL_TRIGGERS,
        SHARD_GRANTS,
        DUMP,
    ]
    .join("\n")
    .replace("{trigger}", TRIGGER);
    let behind_schema = all.split("synapse.").chain(PUBLICATION.split("synapse."));
    let names = behind_schema.filter_map(|rest| rest.split(|it: char| it != '_' && !it.is_ascii_alphanumeric()).next());
    let names = BTreeSet::from_iter(names.filter(|name| !name.is_empty()));
    fill_in_locks(&all.replace("{names}", &Vec::from_iter(names).join(",")))
}

/// The query for the facts of all objects and roles. Without the kinds of tables it needs nothing to be installed.
#[must_use]
pub fn all_facts(with_kinds: bool) -> String {
    facts_query(if with_kinds { KIND_FACTS } else { "" }, "rolname = session_user")
}

/// The query for the tables that are partitioned by the hash of an enum. No other server can take their partitions.
#[must_use]
pub fn hashed_enums() -> String {
    HASHED_ENUMS.replace("{wanted}", "true")
}

/// The query for the extensions of a database that a cluster cannot have: a `sentence`, and whether it `is_of_server`.
#[must_use]
pub fn unfit_extensions() -> String {
    UNFIT_EXTENSIONS.replace("{wanted}", "ARRAY(SELECT extname::text FROM pg_extension)")
}

/// Like [`all_facts`], for a server that is no node, so that the session's role is one like any other.
#[must_use]
pub fn plain_facts() -> String {
    facts_query("", "false")
}

fn facts_query(kinds: &str, is_daemon: &str) -> String {
    let facts = FACTS
        .replace("{kinds}", kinds)
        .replace("{daemon}", is_daemon)
        .replace("{trigger}", TRIGGER)
        .replace("{wanted}", "true")
        .replace("{with roles}", "true");
    let [object, part, definition] =
        ["object", "part", "definition"].map(|text| format!(r"regexp_replace({text}, '{NEW_KEYWORD}', E'\\1', 'g')"));
    format!(
        "SELECT {object}, {part}, {definition}, scope, statement FROM (\n{facts}) \
         AS facts (object, part, definition, scope, statement) \
         ORDER BY convert_to({object}, 'UTF8'), convert_to({part}, 'UTF8')"
    )
}

/// Returns a row if the database can have sharded tables. One that version 0.1.0 has set up cannot.
pub const HAS_KINDS: &str = "SELECT WHERE to_regclass('synapse.kinds') IS NOT NULL";
/// Gives a row if the schema lets a table follow a foreign key. That of version 0.2.0 does not.
pub const HAS_CHILDREN: &str = "SELECT WHERE to_regclass('synapse.changed_keys') IS NOT NULL";

#[cfg(test)]
mod tests {
    /// A database in another encoding refuses the whole script if it lacks a single character of it, even in a comment.
    #[test]
    fn what_is_installed_is_ascii() {
        let script = crate::admin_script("synapse");
        let odd = script.lines().find(|line| !line.is_ascii());
        assert_eq!(odd, None);
    }

    #[test]
    fn each_lock_that_the_script_names_exists() {
        let script = crate::admin_script("synapse");
        let forms = ["{lock ", "{key ", "{class ", "{offset "];
        let unknown = script.lines().find(|line| forms.iter().any(|form| line.contains(form)));
        assert_eq!(unknown, None);
    }
}
