exports.up = async (schema, types) => {
  await schema.addColumn("Guests", "tier", { type: types.ENUM("plain", "gold"), defaultValue: "plain" });
  await schema.changeColumn("Guests", "name", { type: types.TEXT, allowNull: false, unique: true });
  await schema.removeColumn("Guests", "fax");
  await schema.sequelize.transaction(async (transaction) => {
    const guestId = { type: types.INTEGER, primaryKey: true, references: { model: "Guests", key: "id" } };
    await schema.createTable("Bookings", { guestId, stay: types.RANGE(types.DATE) }, { transaction });
    await schema.sequelize.query('INSERT INTO "Bookings" SELECT id FROM "Guests"', { transaction });
  });
};
