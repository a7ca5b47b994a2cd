GRANT SELECT ON synapse.table_kinds, synapse.distributed_transactions, synapse.placement, synapse.claim_permits
    TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.shard_of(bigint), synapse.shard_of(text),
    synapse.shard_of(uuid), synapse.may_write, synapse.lock_shard, synapse.may_write_key(bigint),
    synapse.may_write_key(text), synapse.may_write_key(uuid), synapse.vote, synapse.note_commit,
    synapse.forget_temporary,
    synapse.hold_readers, synapse.may_prepare, synapse.decide_unprepared, synapse.other_cells, synapse.begin_broadcast,
    synapse.take_broadcast, synapse.follow, synapse.next_key, synapse.key_of, synapse.next_identity,
    synapse.place_row, synapse.try_constraints, synapse.enter, synapse.shard_table, synapse.reference_table,
    synapse.unshard_table, synapse.change_own_kind, synapse.last_draw, synapse.key_length, synapse.moments,
    synapse.shard_schema, synapse.unshard_schema, synapse.shard_of_path, synapse.enter_tenants,
    synapse.require_no_draw TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.snapshot, synapse.lock_served, synapse.served, synapse.refuse_strays,
    synapse.refuse_rows, synapse.exact_text, synapse.rows_of, synapse.form_of, synapse.first_value, synapse.any_value,
    synapse.now, synapse.relation_named, synapse.meanings, synapse.plan_for_rows, synapse.transaction_timestamp,
    synapse.current_timestamp, synapse.localtimestamp, synapse.current_date, synapse.current_time,
    synapse.localtime, synapse.compared_text, synapse.mark_commits, synapse.has_commit_after, synapse.shows_new_commit,
    synapse.misses_commit, synapse.is_own_xid, synapse.spell_locks, synapse.take_locks, synapse.note_snapshot,
    synapse.noted_snapshot, synapse.check_snapshot, synapse.own_cell, synapse.lock_row, synapse.committing,
    synapse.look, synapse.is_free, synapse.stage_rows TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.sizes, synapse.own_size, synapse.reltuples, synapse.relpages, synapse.n_live_tup,
    synapse.n_dead_tup, synapse.pg_relation_size, synapse.pg_table_size, synapse.pg_indexes_size,
    synapse.pg_total_relation_size TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.nextval, synapse.setval, synapse.before_draw, synapse.before_draws,
    synapse.keeps_draw, synapse.draw_again, synapse.spell_default, synapse.next_values, synapse.next_identities,
    synapse.announce_setval, synapse.order_draws, synapse.retimed(timestamptz, integer),
    synapse.retimed(timestamp, integer), synapse.has_own_time, synapse.times_to_put TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.is_timed, synapse.timed_columns, synapse.timed_columns_in_hex,
    synapse.width_of_source TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.claim, synapse.take_claims, synapse.search_claims, synapse.await_all_parts,
    synapse.miss_rows, synapse.key_of_policies, synapse.begin_upsert, synapse.is_not_upserted,
    synapse.note_deleted, synapse.common_commits TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.shard_child, synapse.shard_of_orphans, synapse.miss_parent, synapse.require_use,
    synapse.shard_without_parent, synapse.takes_row, synapse.take_sums, synapse.keep_writers_out,
    synapse.has_departures, synapse.take_departures, synapse.arrive, synapse.has_rows_apart TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.begin_forwarding, synapse.end_forwarding, synapse.take_events, synapse.accept_events,
    synapse.fire_events, synapse.fire_as_owner, synapse.require_signed, synapse.read_row, synapse.set_lastval,
    synapse.newly_drawn, synapse.follow_draws TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.begin_spool, synapse.spool_row, synapse.flush_spool, synapse.take_spool,
    synapse.require_spool_rights TO PUBLIC;
GRANT SELECT ON synapse.last_value, synapse.pg_replication_slots TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.pg_current_wal_lsn TO PUBLIC;
GRANT EXECUTE ON FUNCTION synapse.shards_in, synapse.new_key, synapse.new_uuid TO PUBLIC;
GRANT INSERT ON synapse.firing TO PUBLIC;
-- Those of write_copies(). A list of rights would name a wrapper's owner, who may be gone.
UPDATE pg_catalog.pg_proc SET proacl = NULL
 WHERE pronamespace = 'synapse'::pg_catalog.regnamespace AND proname ~ '^forwarded_[0-9]';
