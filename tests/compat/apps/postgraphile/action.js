// Queries and mutations through a policy, a relation, a computed column and a set-returning function.
const assert = require('assert')

async function ask (query) {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ query }) }
  const { data, errors } = await (await fetch(`http://127.0.0.1:${process.env.PORT}/graphql`, request)).json()
  return errors ? errors[0].message : Object.values(data)[0]
}

async function main () {
  assert.deepEqual(await ask('{ allPosts(last: 1) { totalCount nodes { shout topic personByAuthorId { name } } } }'),
    { totalCount: 50, nodes: [{ shout: 'POST 99', topic: 'NEWS', personByAuthorId: { name: 'Alice' } }] })
  assert.deepEqual(await ask('{ search(word: "77") { nodes { id } } }'), { nodes: [{ id: 77 }] })
  assert.deepEqual(await ask('mutation { createPost(input: {post: {title: "new", topic: HELP}}) { post { id shout } } }'),
    { post: { id: 101, shout: 'NEW' } })
  assert.match(await ask('mutation { updatePostById(input: {id: 1, postPatch: {hidden: true}}) { post { id } } }'), /row-level security/)
  assert.deepEqual(await ask('mutation { deletePostById(input: {id: 3}) { post { title } } }'), { post: { title: 'post 3' } })
}

main()
