# Migrates; with an argument, four workers empty a queue with priorities, dependencies and a retry.
use Mojo::Base -strict, -signatures;
use Minion;
use Test::More;

my $minion = Minion->new(Pg => $ENV{URL})->backoff(sub { 0 });
is $minion->stats->{inactive_jobs}, 0;
done_testing and exit unless @ARGV;

$minion->add_task(double => sub ($job, $n) { $job->finish(2 * $n) });
$minion->add_task(flaky => sub ($job) { $job->retries ? $job->note(retried => 1) : die 'once' });
my @doubles = map { $minion->enqueue(double => [$_], {priority => $_ % 3}) } 1 .. 40;
my $flaky = $minion->enqueue(flaky => [], {attempts => 2, parents => \@doubles});
for (1 .. 4) {
  next if fork;
  $minion->perform_jobs;
  exit;
}
1 while wait > 0;

is_deeply [map { $minion->job($_)->info->{result} } @doubles], [map { 2 * $_ } 1 .. 40];
is_deeply $minion->job($flaky)->info->{notes}, {retried => 1};
is $minion->jobs({notes => ['retried']})->total, 1;
is $minion->repair->stats->{finished_jobs}, 41;
is scalar @{$minion->history->{daily}}, 24;
is_deeply [map { $minion->lock('pair', 60, {limit => 2}) ? 1 : 0 } 1 .. 3], [1, 1, 0];
done_testing;
