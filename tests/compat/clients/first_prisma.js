// Prisma 7 with its pg adapter. The port is argv[2]; files go to the working folder.
// The commands `prisma migrate` and `prisma db` are not run: they need a native schema engine, which npm does not carry. The same
// engine's build for WebAssembly is called instead, through the adapter.
const { deepStrictEqual: same, ok, rejects } = require('node:assert');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const { PrismaPg } = require('@prisma/adapter-pg');
const { bindMigrationAwareSqlAdapterFactory } = require('@prisma/driver-adapter-utils');
const { Pool, types } = require('pg');
const { run, url } = require('./steps');

const HEAD = `
generator client {
  provider = "prisma-client-js"
  output = "client"
  previewFeatures = ["fullTextSearchPostgres", "relationJoins"]
}
datasource db {
  provider = "postgresql"
}`;
const SCHEMA = `${HEAD}
enum Kind {
  prose
  verse
}
model Author {
  id Int @id @default(autoincrement())
  name String @unique @db.VarChar(40)
  age Int?
  since DateTime @default(now())
  books Book[]
}
model Book {
  id Int @id @default(autoincrement())
  by Int
  author Author @relation(fields: [by], references: [id], onDelete: Cascade)
  title String
  price Decimal @default(1.5) @db.Decimal(10, 2)
  kind Kind @default(prose)
  facts Json?
  tags String[]
  shops Shop[]
  @@index([title(sort: Desc)])
}
model Shop {
  name String @id
  books Book[]
}`;
const filters = { externalTables: [], externalEnums: [] };
const files = (content) => ({ files: [{ path: 'schema.prisma', content }] });
const orderBy = { id: 'asc' };
const titles = async (where, more) => (await db.book.findMany({ where, orderBy, ...more })).map((book) => book.title);
const push = (text) => engine.schemaPush({ force: true, schema: files(text), filters });
let db, engine;

// The adapter refuses the types "char" and name[], on PostgreSQL too. For the engine's questions they are called bpchar and text[].
// The engine then cannot read a constraint's type, so the not-null constraints of PostgreSQL 18 are left out.
function catalogAdapter() {
  const pool = new Pool({ connectionString: url });
  const query = pool.query.bind(pool);
  types.setTypeParser(1003, types.getTypeParser(1009));
  pool.query = async (...all) => {
    const result = await query(...all);
    for (const field of result.fields ?? []) field.dataTypeID = { 18: 1042, 1003: 1009 }[field.dataTypeID] ?? field.dataTypeID;
    const type = result.fields?.findIndex((field) => field.name === 'constraint_type') ?? -1;
    if (type >= 0) result.rows = result.rows.filter((row) => row[type] !== 'n');
    return result;
  };
  return new PrismaPg(pool);
}

async function schemaEngine() {
  const path = require.resolve('@prisma/schema-engine-wasm/schema_engine_bg');
  const glue = await import(path);
  const { instance } = await WebAssembly.instantiate(fs.readFileSync(path.replace(/js$/, 'wasm')), { './schema_engine_bg.js': glue });
  glue.__wbg_set_wasm(instance.exports);
  instance.exports.__wbindgen_start();
  return glue.SchemaEngine.new({ datamodels: [['schema.prisma', SCHEMA]] }, () => {},
    bindMigrationAwareSqlAdapterFactory(catalogAdapter()));
}

async function relations(relationLoadStrategy) {
  const select = { _count: true, books: { orderBy, take: 1, select: { kind: true, tags: true, shops: true } } };
  same(await db.author.findMany({ relationLoadStrategy, orderBy, select }),
    [{ _count: { books: 2 }, books: [{ kind: 'prose', tags: ['x y'], shops: [{ name: 'S' }] }] }, { _count: { books: 0 }, books: [] }]);
}

run({
  async 'generate and connect'() {
    fs.writeFileSync('schema.prisma', SCHEMA);
    // With any program named as the engine, none is downloaded; `generate` does not need it.
    const env = { ...process.env, PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: '1' };
    execFileSync(`${process.env.NODE_PATH}/.bin/prisma`, ['generate'], { env, stdio: 'pipe' });
    db = new (require(`${process.cwd()}/client`).PrismaClient)(
      { adapter: new PrismaPg({ connectionString: url }), errorFormat: 'minimal' });
    same(await db.$queryRaw`SELECT ${1}::int AS n`, [{ n: 1 }]);
  },
  async 'deploy a migration'() {
    engine = await schemaEngine();
    const { stdout } = await engine.diff(
      { from: { tag: 'empty' }, to: { tag: 'schemaDatamodel', ...files(SCHEMA) }, script: true, filters });
    const migrationDirectories = [{ path: 'first', migrationFile: { path: 'migration.sql', content: { tag: 'ok', value: stdout } } }];
    const migrationsList = { baseDir: '.', lockfile: { path: 'lock', content: null }, shadowDbInitScript: '', migrationDirectories };
    for (const names of [['first'], []]) same((await engine.applyMigrations({ migrationsList, filters })).appliedMigrationNames, names);
  },
  'push finds nothing to do': async () => same((await push(SCHEMA)).executedSteps, 0),
  async pull() {
    const { schema } = await engine.introspect({ schema: files(HEAD), baseDirectoryPath: '.', force: false, compositeTypeDepth: 0 });
    const pulled = schema.files[0].content.replace(/ +/g, ' ');
    // The names of relations are not in the database.
    for (const line of SCHEMA.split('\n'))
      ok(pulled.includes(line.trim().replace(/^(books|shops|author) /, '')), `no ${line} in ${pulled}`);
  },
  async 'nested create'() {
    const create = [{ title: 'Cats', facts: { n: 3, of: ['a'] }, tags: ['x y'], shops: { create: { name: 'S' } } },
      { title: 'B', kind: 'verse' }];
    same((await db.author.create({ data: { name: 'Ada', age: 36, books: { create } } })).id, 1);
  },
  createMany: async () =>
    same(await db.author.createMany({ data: [{ name: 'Eve' }, { name: 'Ada' }], skipDuplicates: true }), { count: 1 }),
  'relations by joins': () => relations('join'),
  'relations by queries': () => relations('query'),
  'filter by relations': async () =>
    same(await titles({ shops: { none: {} }, author: { name: { contains: 'AD', mode: 'insensitive' } } }), ['B']),
  cursor: async () => same(await titles({}, { cursor: { id: 1 }, skip: 1, take: 1 }), ['B']),
  async upsert() {
    same((await db.author.upsert({ where: { name: 'Ada' }, create: { name: 'Ada' }, update: { age: { increment: 1 } } })).age, 37);
  },
  json: async () =>
    same(await titles({ AND: [{ facts: { path: ['n'], gt: 2 } }, { facts: { path: ['of'], array_contains: ['a'] } }] }), ['Cats']),
  async arrays() {
    await db.book.updateMany({ data: { tags: { push: 'z' } } });
    same(await titles({ tags: { hasEvery: ['x y', 'z'] } }), ['Cats']);
  },
  enums: async () => same(await titles({ kind: { in: ['verse'] } }), ['B']),
  'text search': async () => same(await titles({ title: { search: 'cat | dog' } }), ['Cats']),
  async groupBy() {
    const groups = await db.book.groupBy({ by: ['by'], _sum: { price: true }, having: { price: { _avg: { gt: 1 } } } });
    same(groups.map((group) => String(group._sum.price)), ['3']);
  },
  async savepoints() {
    await db.$transaction(async (outer) => {
      await rejects(outer.$transaction((inner) => inner.author.create({ data: { name: 'Ada' } })), { code: 'P2002' });
      await outer.book.create({ data: { by: 2, title: 'C' } });
    }, { isolationLevel: 'Serializable' });
    same(await titles(), ['Cats', 'B', 'C']);
  },
  async 'error codes'() {
    await rejects(db.book.create({ data: { by: 99, title: '' } }), { code: 'P2003', message: /Book_by_fkey/ });
    await rejects(db.author.create({ data: { name: 'x'.repeat(41) } }), { code: 'P2000' });
    await rejects(db.author.delete({ where: { id: 99 } }), { code: 'P2025' });
  },
  async 'push alters filled tables'() {
    const altered = SCHEMA.replace('age Int?', 'age BigInt?\n  stars Int @default(7)').replace('  verse', '  verse\n  drama');
    await push(altered);
    same(await db.$queryRaw`SELECT age, stars FROM "Author" WHERE id = 1`, [{ age: 37n, stars: 7 }]);
    same((await push(altered)).executedSteps, 0);
  },
  async 'push takes a value from an enum'() {
    await push(SCHEMA);
    same(await db.$queryRaw`SELECT enum_range(NULL::"Kind")::text AS kinds`, [{ kinds: '{prose,verse}' }]);
  },
  async reset() {
    await engine.reset({ filter: filters });
    await rejects(titles(), { code: 'P2021' });
  },
});
