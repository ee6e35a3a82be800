// Knex: its migrator, its schema builder and its query builder. The port is argv[2].
const { deepStrictEqual: same, rejects } = require('node:assert');
const { run, url } = require('./steps');

const MIGRATIONS = {
  first: {
    up: ({ schema }) => schema.createTable('author', (t) => {
      t.increments();
      t.string('name', 40).notNullable().unique().comment('as printed');
      t.integer('age').checkPositive();
      t.timestamps(true, true);
    }).createTable('book', (t) => {
      t.increments();
      t.integer('author').references('author.id').onDelete('CASCADE').index();
      t.text('title');
      t.enu('kind', ['prose', 'verse'], { useNative: true, enumName: 'kind' }).defaultTo('prose');
      t.jsonb('facts');
      t.specificType('tags', 'text[]');
    }),
    down: ({ schema }) => schema.dropTable('book').dropTable('author').raw('DROP TYPE kind'),
  },
  second: {
    up: ({ schema }) => schema.alterTable('author', (t) => {
      t.uuid('token').notNullable().defaultTo(knex.fn.uuid()).unique();
      t.bigInteger('age').defaultTo(1).alter();
      t.renameColumn('created_at', 'since');
    }),
    down: ({ schema }) => schema.alterTable('author', (t) => t.dropColumn('token')),
  },
};
const migrationSource =
  { getMigrations: async () => Object.keys(MIGRATIONS), getMigrationName: String, getMigration: (n) => MIGRATIONS[n] };
const knex = require('knex')({ client: 'pg', connection: url, migrations: { migrationSource } });
const titles = () => knex('book').orderBy('id').pluck('title');

run({
  migrate: async () => same(await knex.migrate.up(), [1, ['first']]),
  async insert() {
    same(await knex('author').insert([{ name: 'Ada', age: 36 }, { name: 'Eve' }], 'id'), [{ id: 1 }, { id: 2 }]);
    await knex.batchInsert('book', [{ author: 1, title: 'A', facts: { n: 3 }, tags: ['x y'] }, { author: 1, title: 'B', kind: 'verse' }]);
  },
  async introspect() {
    same([await knex.schema.hasTable('book'), await knex.schema.hasColumn('book', 'none')], [true, false]);
    same(await knex('book').columnInfo('kind'), { type: 'USER-DEFINED', maxLength: null, nullable: true, defaultValue: "'prose'::kind" });
  },
  async join() {
    const counts = knex('author as a').leftJoin('book as b', 'a.id', 'b.author')
      .select('name').count('b.id').groupBy('a.id').orderBy('a.id');
    same(await counts, [{ name: 'Ada', count: '2' }, { name: 'Eve', count: '0' }]);
  },
  page: async () => same(await titles().whereILike('title', '_').limit(1).offset(1), ['B']),
  upsert: async () =>
    same(await knex('author').insert({ name: 'Ada', age: 37 }, ['id', 'age']).onConflict('name').merge(), [{ id: 1, age: 37 }]),
  async json() {
    await knex('book').update({ facts: knex.jsonSet('facts', '$.n', '4') }).whereJsonSupersetOf('facts', { n: 3 });
    same(await knex('book').jsonExtract('facts', '$.n', 'n').whereJsonPath('facts', '$.n', '>', 3), [{ n: 4 }]);
  },
  arrays: async () => same(await knex('book').where('tags', '&&', ['x y', 'z']).pluck('tags'), [['x y']]),
  enums: async () => same(await titles().where('kind', '>', 'prose'), ['B']),
  async 'recursion and windows'() {
    const numbers = knex.withRecursive('t', ['n'], knex.raw('SELECT 1 UNION ALL SELECT n + 1 FROM t WHERE n < ?', 2)).from('t');
    same(await numbers.rank('r', 'n').orderBy('n'), [{ r: '1' }, { r: '2' }]);
  },
  async savepoints() {
    await knex.transaction(async (outer) => {
      await rejects(outer.transaction((inner) => inner('author').insert({ name: 'Ada' })), { code: '23505' });
      await outer('book').insert({ author: 2, title: 'C' });
    }, { isolationLevel: 'serializable' });
    same(await titles(), ['A', 'B', 'C']);
  },
  'row locks': () => knex.transaction(async (holder) => {
    await holder('book').where({ id: 1 }).forUpdate();
    same(await titles().forUpdate().skipLocked().limit(1), ['B']);
    await rejects(titles().forUpdate().noWait(), { code: '55P03' });
  }),
  async 'error codes'() {
    await rejects(knex('book').insert({ author: 99 }), { code: '23503', constraint: 'book_author_foreign', table: 'book' });
    await rejects(knex('author').insert({ age: 1 }), { code: '23502', column: 'name' });
    await rejects(knex('author').insert({ name: 'Max', age: 0 }), { code: '23514' });
  },
  async cancel() {
    await rejects(knex.raw('SELECT pg_sleep(20)').timeout(200, { cancel: true }), { name: 'KnexTimeoutError' });
  },
  async 'alter a filled table'() {
    same(await knex.migrate.latest(), [2, ['second']]);
    same(await knex('author').countDistinct('token').max('age'), [{ count: '2', max: '37' }]);
  },
  async 'materialized view and cascade'() {
    await knex.schema.createMaterializedView('kept', (view) => view.as(knex('book').select('title')));
    await knex('author').where({ id: 1 }).delete();
    await knex.schema.refreshMaterializedView('kept');
    same(await knex('kept'), [{ title: 'C' }]);
    await knex.schema.dropMaterializedView('kept');
  },
  async 'roll migrations back'() {
    await knex.migrate.rollback({}, true);
    same([await knex.migrate.currentVersion(), await knex.schema.hasTable('book')], ['none', false]);
  },
});
