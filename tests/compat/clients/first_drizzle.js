// Drizzle, and drizzle-kit's generate, push and pull. The port is argv[2]; files go to the working folder.
const { deepStrictEqual: same, match, ok, rejects } = require('node:assert');
const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const { arrayContains, count, eq, gt, sql } = require('drizzle-orm');
const { drizzle } = require('drizzle-orm/node-postgres');
const { migrate } = require('drizzle-orm/node-postgres/migrator');
const { run, url } = require('./steps');

const SCHEMA = `
const { relations, sql } = require('drizzle-orm');
const p = require('drizzle-orm/pg-core');
const kind = p.pgEnum('kind', ['prose', 'verse']);
const author = p.pgTable('author', {
  id: p.serial().primaryKey(), name: p.varchar({ length: 40 }).notNull().unique(), age: p.integer(), since: p.timestamp().defaultNow(),
}, (t) => [p.check('aged', sql\`\${t.age} > 0\`)]);
const book = p.pgTable('book', {
  id: p.integer().primaryKey().generatedAlwaysAsIdentity(), by: p.integer().references(() => author.id, { onDelete: 'cascade' }),
  title: p.text(), kind: kind().default('prose'), facts: p.jsonb(), tags: p.text().array(),
}, (t) => [p.index('titles').on(t.title.desc()), p.index('facts').using('gin', t.facts)]);
const ofAuthor = relations(author, ({ many }) => ({ books: many(book) }));
const ofBook = relations(book, ({ one }) => ({ author: one(author, { fields: [book.by], references: [author.id] }) }));
module.exports = { kind, author, book, ofAuthor, ofBook };
`;
fs.writeFileSync('schema.js', SCHEMA);
const schema = require(`${process.cwd()}/schema.js`);
const { author, book } = schema;
const db = drizzle(url, { schema });
const titles = async (where) => (await db.select().from(book).where(where).orderBy(book.id)).map((row) => row.title);
const refused = (query, code) => rejects(query, (error) => error.cause.code === code);

// Its exit status does not tell whether it failed.
function kit(wanted, verb, ...flags) {
  const done = spawnSync(`${process.env.NODE_PATH}/.bin/drizzle-kit`, [verb, '--dialect=postgresql', ...flags], { encoding: 'utf8' });
  match(done.stdout + done.stderr, wanted);
}

function push(text, wanted) {
  fs.writeFileSync('pushed.js', text);
  kit(wanted, 'push', '--schema=pushed.js', `--url=${url}`, '--force', '--verbose');
}

run({
  async 'generate and migrate'() {
    kit(/Your SQL migration/, 'generate', '--schema=schema.js', '--out=migrations');
    for (const _ of [1, 2]) await migrate(db, { migrationsFolder: 'migrations' });
    same((await db.execute('SELECT id FROM drizzle.__drizzle_migrations')).rows, [{ id: 1 }]);
  },
  'push finds nothing to do': () => push(SCHEMA, /No changes detected/),
  pull() {
    kit(/schema file is ready/, 'pull', `--url=${url}`, '--out=pulled');
    const pulled = fs.readFileSync('pulled/schema.ts', 'utf8');
    const parts = [`pgEnum("kind", ['prose', 'verse'])`, 'serial().primaryKey()', 'varchar({ length: 40 }).notNull()', 'defaultNow()',
      'unique("author_name_unique")', 'sql`age > 0`', 'generatedAlwaysAsIdentity({ name: "book_id_seq"', 'text().array()',
      'title.desc().nullsLast().op("text_ops")', 'using("gin"', 'op("jsonb_ops")', 'onDelete("cascade")', "kind().default('prose')"];
    for (const part of parts) ok(pulled.includes(part), `no ${part} in ${pulled}`);
  },
  async insert() {
    same(await db.insert(author).values([{ name: 'Ada', age: 36 }, { name: 'Eve' }]).returning({ id: author.id }), [{ id: 1 }, { id: 2 }]);
    await db.insert(book).values([{ by: 1, title: 'A', facts: { n: 3 }, tags: ['x y'] }, { by: 1, title: 'B', kind: 'verse' }]);
  },
  async 'nested relations'() {
    const books = { columns: { tags: true }, orderBy: book.id, limit: 1, with: { author: { columns: { age: true } } } };
    same(await db.query.author.findMany({ columns: { id: true }, orderBy: author.id, with: { books } }),
      [{ id: 1, books: [{ tags: ['x y'], author: { age: 36 } }] }, { id: 2, books: [] }]);
  },
  async join() {
    const joined = db.select({ name: author.name, n: count(book.id) }).from(author).leftJoin(book, eq(book.by, author.id));
    same(await joined.groupBy(author.id).orderBy(author.id), [{ name: 'Ada', n: 2 }, { name: 'Eve', n: 0 }]);
  },
  async upsert() {
    const older = { target: author.name, set: { age: sql`${author.age} + excluded.age` } };
    same((await db.insert(author).values({ name: 'Ada', age: 1 }).onConflictDoUpdate(older).returning())[0].age, 37);
  },
  json: async () => same(await titles(sql`${book.facts} @> ${{ n: 3 }} AND ${book.facts} ->> ${'n'} = '3'`), ['A']),
  arrays: async () => same(await titles(arrayContains(book.tags, ['x y'])), ['A']),
  enums: async () => same(await titles(gt(book.kind, 'prose')), ['B']),
  async prepared() {
    const page = db.select({ id: book.id }).from(book).orderBy(book.id).limit(1).offset(sql.placeholder('n')).prepare('page');
    for (const n of [0, 1]) same(await page.execute({ n }), [{ id: n + 1 }]);
  },
  async savepoints() {
    await db.transaction(async (outer) => {
      await refused(outer.transaction((inner) => inner.insert(author).values({ name: 'Ada' })), '23505');
      await outer.insert(book).values({ by: 2, title: 'C' });
    }, { isolationLevel: 'repeatable read' });
    same(await titles(), ['A', 'B', 'C']);
  },
  async 'error codes'() {
    await refused(db.insert(book).values({ by: 99 }), '23503');
    await refused(db.insert(book).values({ id: 99 }), '428C9');
    await refused(db.insert(book).values({ kind: 'none' }), '22P02');
    await refused(db.update(author).set({ age: 0 }), '23514');
  },
  async 'push alters filled tables'() {
    push(SCHEMA.replace("'verse'", "'drama', 'verse'")
      .replace('p.text(),', 'p.text().notNull(), pages: p.integer().default(7),'), /applied/);
    same((await db.execute("UPDATE book SET kind = 'drama' WHERE id = 1 RETURNING pages")).rows, [{ pages: 7 }]);
  },
  async 'push drops all'() {
    push('module.exports = {};', /applied/);
    await refused(titles(), '42P01');
  },
});
