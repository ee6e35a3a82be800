// Runs named steps and prints the lines that the runner counts. A failed step does not stop the later ones.
exports.url = `postgresql://postgres@127.0.0.1:${process.argv[2]}/client`;

exports.run = async (steps) => {
  console.log(`STEPS ${Object.keys(steps).length}`);
  for (const [name, step] of Object.entries(steps)) {
    try {
      await step();
      console.log(`PASSED ${name}`);
    } catch (error) {
      console.log(`FAILED ${name}: ${error.message ?? error} ${error.cause ?? ''} ${error.sql ?? error.query ?? ''}`);
    }
  }
  // Pools would keep the process alive.
  process.stdout.write('', () => process.exit(0));
};
