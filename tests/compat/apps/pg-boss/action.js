// Migrates; with an argument, a job goes through a queue.
const PgBoss = require('pg-boss')

async function main () {
  const { PGHOST: host, PGPORT: port, PGUSER: user, PGPASSWORD: password, PGDATABASE: database } = process.env
  const boss = new PgBoss({ host, port: Number(port), user, password, database })
  boss.on('error', console.error)
  await boss.start()
  if (process.argv[2]) {
    await boss.createQueue('queue')
    const id = await boss.send('queue', { a: 1 })
    const [job] = await boss.fetch('queue')
    await boss.complete('queue', job.id)
    const { state, data } = await boss.getJobById('queue', id)
    if (state !== 'completed' || data.a !== 1) throw new Error(`the job is ${state}`)
  }
  await boss.stop({ graceful: false })
}

main().then(() => process.exit(0), problem => { console.error(problem); process.exit(1) })
