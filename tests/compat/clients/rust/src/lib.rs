//! The harness of the Rust driver tests. It runs named steps, and prints their results for the compatibility test
//! runner to count. A failed step does not stop the later ones.

pub type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;
pub type Step = (&'static str, fn() -> Outcome);

pub fn url() -> String {
    format!("postgres://postgres@127.0.0.1:{}/client", std::env::args().nth(1).expect("the port"))
}

pub fn run(steps: &[Step]) {
    println!("STEPS {}", steps.len());
    for (name, step) in steps {
        match std::panic::catch_unwind(step) {
            Ok(Ok(())) => println!("PASSED {name}"),
            Ok(Err(error)) => println!("FAILED {name}: {error}"),
            Err(_) => println!("FAILED {name}: see above"),
        }
    }
}
