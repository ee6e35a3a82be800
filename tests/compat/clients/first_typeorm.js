// TypeORM: initialize with synchronize (twice: the second time the tables are there), save, find with take and skip. The port is argv[2].
require('reflect-metadata');
const assert = require('node:assert');
const { DataSource, EntitySchema, MoreThan } = require('typeorm');
const { run } = require('./steps');

const Post = new EntitySchema({
  name: 'Post',
  tableName: 'orm_post',
  columns: {
    id: { type: 'int', primary: true, generated: true },
    title: { type: 'varchar', length: 40, unique: true },
    stars: { type: 'int', default: 0 },
    price: { type: 'numeric', precision: 10, scale: 2, nullable: true },
    made: { type: 'timestamptz', createDate: true },
  },
  relations: { author: { type: 'many-to-one', target: 'Author', joinColumn: true, onDelete: 'CASCADE' } },
  indices: [{ columns: ['stars'] }],
});
const Author = new EntitySchema({
  name: 'Author',
  tableName: 'orm_author',
  columns: { id: { type: 'int', primary: true, generated: true }, name: { type: 'text' } },
  relations: { posts: { type: 'one-to-many', target: 'Post', inverseSide: 'author' } },
});

const source = () => new DataSource({
  type: 'postgres', host: '127.0.0.1', port: Number(process.argv[2]), username: 'postgres', database: 'client',
  entities: [Post, Author], synchronize: true,
});

async function statements(database) {
  const author = await database.getRepository(Author).save({ name: 'Ada' });
  const posts = database.getRepository(Post);
  await posts.save([1, 2, 3, 4, 5].map((n) => ({ title: `p${n}`, stars: n, price: '1.50', author })));
  const page = await posts.find({ where: { stars: MoreThan(1) }, order: { id: 'ASC' }, take: 2, skip: 1 });
  assert.deepStrictEqual(page.map((post) => [post.title, post.price]), [['p3', '1.50'], ['p4', '1.50']]);
  const joined = await posts.find({ relations: { author: true }, order: { id: 'DESC' }, take: 1, skip: 1 });
  assert.deepStrictEqual([joined[0].title, joined[0].author.name], ['p4', 'Ada']);
  const [, count] = await posts.findAndCount({ take: 1 });
  assert.strictEqual(count, 5);
  await posts.save({ ...page[0], stars: 9 });
  assert.strictEqual((await posts.findOneBy({ title: 'p3' })).stars, 9);
  await posts.remove(await posts.findOneByOrFail({ title: 'p5' }));
  assert.strictEqual(await posts.count(), 4);
}

const [first, second] = [source(), source()];
run({
  synchronize: () => first.initialize(),
  statements: () => statements(first),
  async 'synchronize again'() {
    await first.destroy();
    await second.initialize();
    assert.strictEqual(await second.getRepository(Post).count(), 4); // Nothing was made anew.
  },
  'nothing to migrate': async () => assert.deepStrictEqual((await second.driver.createSchemaBuilder().log()).upQueries, []),
  drop: () => second.dropDatabase(),
});
