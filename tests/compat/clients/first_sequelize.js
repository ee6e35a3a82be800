// Sequelize: authenticate, sync, create, paging, a transaction. The port is argv[2].
const assert = require('node:assert');
const { DataTypes, Op, Sequelize } = require('sequelize');
const { run } = require('./steps');

const where = { dialect: 'postgres', host: '127.0.0.1', port: Number(process.argv[2]), logging: false };
const sequelize = new Sequelize('client', 'postgres', '', where);

const User = sequelize.define('User', {
  name: { type: DataTypes.STRING(40), allowNull: false, unique: true },
  age: DataTypes.INTEGER,
  active: { type: DataTypes.BOOLEAN, defaultValue: true },
  born: DataTypes.DATEONLY,
}, { tableName: 'seq_users' });
const Note = sequelize.define('Note', { text: DataTypes.TEXT }, { tableName: 'seq_notes', indexes: [{ fields: ['text'] }] });
User.hasMany(Note, { onDelete: 'CASCADE' });
Note.belongsTo(User);

async function statements() {
  const ada = await User.create({ name: 'Ada', age: 36, born: '1815-12-10' });
  assert.strictEqual(ada.id, 1);
  await User.bulkCreate([1, 2, 3, 4, 5].map((n) => ({ name: `u${n}`, age: n })));
  await ada.createNote({ text: 'first' });
  const page = await User.findAll({ where: { age: { [Op.lt]: 10 } }, order: [['age', 'ASC']], limit: 2, offset: 1 });
  assert.deepStrictEqual(page.map((user) => user.name), ['u2', 'u3']);
  const { count, rows } = await User.findAndCountAll({ limit: 3, order: ['id'] });
  assert.deepStrictEqual([count, rows.length, rows[0].born], [6, 3, '1815-12-10']);
  const joined = await User.findOne({ where: { name: 'Ada' }, include: Note });
  assert.deepStrictEqual(joined.Notes.map((note) => note.text), ['first']);
  const made = await User.create({ name: 'u6', age: 6 });
  await made.update({ age: 7 });
  await User.upsert({ id: made.id, name: 'u6', age: 8 });
  assert.strictEqual((await User.findByPk(made.id)).age, 8);
  await sequelize.transaction((transaction) => User.destroy({ where: { name: 'u6' }, transaction }));
  assert.strictEqual(await User.count(), 6);
}

run({
  authenticate: () => sequelize.authenticate(),
  sync: () => sequelize.sync({ force: true }),
  'sync finds what is there': () => sequelize.sync(),
  statements,
  async findOrCreate() {
    // It makes a temporary function in PL/pgSQL.
    for (const made of [true, false]) assert.strictEqual((await User.findOrCreate({ where: { name: 'Eve' } }))[1], made);
  },
  'sync with alter': () => sequelize.sync({ alter: true }),
  async describeTable() {
    const columns = await sequelize.getQueryInterface().describeTable('seq_users');
    assert.deepStrictEqual([columns.id.primaryKey, columns.name.type, columns.name.allowNull], [true, 'CHARACTER VARYING(40)', false]);
  },
  drop: () => sequelize.drop(),
});
