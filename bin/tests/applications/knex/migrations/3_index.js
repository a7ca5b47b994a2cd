exports.config = { transaction: false };
exports.up = (knex) => knex.raw("CREATE INDEX CONCURRENTLY authors_handle ON authors (lower(handle))");
exports.down = (knex) => knex.raw("DROP INDEX CONCURRENTLY authors_handle");
