//! Reads files that `--json` has written, and groups their runs by config.
//!
//! Invalid input always gives a one-line error message. Files from older versions lack some fields, which then count as
//! unknown.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::BufRead;
use std::time::Duration;

use serde::Deserialize;

use crate::config::Metric;
use crate::verdict::causes::CauseKind;
use crate::verdict::samples::{RunMode, Sample, Sweep};
use crate::verdict::scoring::Tier;
use leasekv::text::Lines;

/// The maximum number of runs in all result files together. At this limit, the results take about 5 GB of memory.
const MAX_RUNS: usize = 20_000_000;
/// The maximum number of different configs in all result files together.
const MAX_CONFIGS: usize = 1_000;
/// The maximum number of outages in one run's results. An outage lasts from killing a leader until the next
/// acknowledged put.
const MAX_OUTAGES: usize = 1_000;

/// One line of a results file, which describes one run. Unneeded fields are left out.
#[derive(Debug, Deserialize)]
struct Line {
    config: String,
    seed: u64,
    passed: bool,
    #[serde(default)]
    excused: bool,
    verdict_version: Option<u32>,
    #[serde(default)]
    incomplete: bool,
    /// In older files, only these show that a run ended early.
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    errors: Vec<String>,
    #[serde(default)]
    causes: Vec<Cause>,
    #[serde(default)]
    metrics: BTreeMap<String, Option<f64>>,
    #[serde(default)]
    tiers: BTreeMap<String, u8>,
    #[serde(default)]
    reachable: BTreeMap<String, u8>,
    #[serde(default)]
    thresholds: BTreeMap<String, [f64; 3]>,
    linearizable: Option<bool>,
    violation: Option<String>,
    #[serde(default)]
    doomed: u64,
    #[serde(default)]
    request_latency_ms: Latency,
    #[serde(default)]
    outages_ms: Vec<f64>,
    #[serde(default)]
    jobs: usize,
    r#virtual: Option<bool>,
    command: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Cause {
    #[serde(default)]
    kind: String,
    text: String,
}

#[derive(Debug, Default, Deserialize)]
struct Latency {
    p50: Option<f64>,
    p99: Option<f64>,
    max: Option<f64>,
}

/// Versions of the verdict's rules, by config.
pub(crate) type VerdictVersions = HashMap<String, BTreeSet<u32>>;

/// The runs that were read, by config. The configs are in the order in which they first occurred.
#[derive(Debug, Default)]
pub(crate) struct RunResults {
    /// The runs of each config.
    pub sweeps: Vec<Sweep>,
    /// For each config, the versions of the rules by which its runs were judged.
    pub(crate) versions: VerdictVersions,
    positions: HashMap<String, usize>,
    runs: usize,
}

impl RunResults {
    /// Reads a results file, and adds its runs.
    ///
    /// # Errors
    ///
    /// One line that describes the problem and gives the number of the invalid line.
    pub(crate) fn read(&mut self, from: impl BufRead) -> Result<(), String> {
        let mut lines = Lines::new(from);
        let runs_before = self.runs;
        while let Some((number, line)) = lines.read().map_err(|error| error.to_string())? {
            self.add_line(line).map_err(|what| format!("line {number}: {what}"))?;
        }
        // An empty file probably means that results were lost, so report it as an error.
        match self.runs > runs_before {
            true => Ok(()),
            false => Err("it contains no results".to_owned()),
        }
    }

    fn add_line(&mut self, bytes: &[u8]) -> Result<(), String> {
        let line: Line = serde_json::from_slice(bytes).map_err(|error| {
            let text = error.to_string();
            let end = text.rfind(" at line ").unwrap_or(text.len());
            format!("not the result of a run: {}", &text[..end])
        })?;
        if self.runs == MAX_RUNS {
            return Err(format!("more than {MAX_RUNS} runs"));
        }
        self.runs += 1;
        let seed = line.seed;
        let command = line.command.as_deref().unwrap_or(&line.config);
        let command = command.strip_suffix(&format!(" --seed {seed}")).unwrap_or(command);
        let run_mode = RunMode {
            // Older files lack this field. Back then, results of many runs were written only in virtual time.
            is_virtual: line.r#virtual.unwrap_or(true),
            jobs: line.jobs.max(1),
        };
        let position = match self.positions.get(&line.config) {
            Some(&place) => place,
            None if self.sweeps.len() == MAX_CONFIGS => {
                return Err(format!("more than {MAX_CONFIGS} configs"));
            }
            None => {
                self.positions.insert(line.config.clone(), self.sweeps.len());
                let thresholds = |metric: &Metric| line.thresholds.get(metric.name()).copied();
                let benchmarks = Metric::ALL.each_ref().map(thresholds);
                self.sweeps.push(Sweep {
                    config: line.config.clone(),
                    benchmarks: benchmarks.map(Option::unwrap_or_default),
                    command: command.to_owned(),
                    run_mode,
                    samples: Vec::new(),
                });
                self.sweeps.len() - 1
            }
        };
        let sweep = &mut self.sweeps[position];
        // A config's runs are summarised together, so they must all have the same command line and settings.
        // Earlier releases quoted the same words differently.
        let is_same = sweep.command == command
            || shlex::split(command).is_some_and(|words| Some(words) == shlex::split(&sweep.command));
        if !is_same || sweep.run_mode != run_mode {
            return Err(format!(
                "{} was run differently before: `{}`, {} at a time; here `{command}`, {} at a time",
                line.config, sweep.command, sweep.run_mode.jobs, run_mode.jobs
            ));
        }
        self.versions.entry(line.config.clone()).or_default().insert(line.verdict_version.unwrap_or(1));
        sweep.samples.push(sample(line)?);
        Ok(())
    }
}

fn sample(line: Line) -> Result<Sample, String> {
    let ms = |ms: f64| {
        let time = Duration::try_from_secs_f64(ms / 1e3);
        time.map_err(|_| format!("{ms:?} is not a time in milliseconds"))
    };
    let by_name = Metric::ALL.each_ref();
    let values = by_name.map(|metric| line.metrics.get(metric.name()).copied().flatten());
    let tier = |number: Option<&u8>| match number {
        Some(0) => Tier::Bonus,
        Some(1) => Tier::Full,
        Some(2) => Tier::Partial,
        _ => Tier::None,
    };
    let tiers = by_name.map(|metric| tier(line.tiers.get(metric.name())));
    let best = by_name.map(|metric| line.reachable.get(metric.name()));
    // `reachable` has, for each metric, the grade that ideal replicas would have earned in this run. If the file lacks
    // that grade, or the actual grade is better, use the actual grade.
    let reachable = std::array::from_fn(|position| tiers[position].min(tier(best[position])));
    let latency = &line.request_latency_ms;
    let latency = match (latency.p50, latency.p99, latency.max) {
        (Some(p50), Some(p99), Some(max)) => Some([ms(p50)?, ms(p99)?, ms(max)?]),
        _ => None,
    };
    if line.outages_ms.len() > MAX_OUTAGES {
        return Err(format!("more than {MAX_OUTAGES} outages"));
    }
    let outages = line.outages_ms.into_iter().map(ms).collect::<Result<_, _>>();
    let not_linearizable = line.linearizable == Some(false);
    let violation = line.violation;
    let text_of = |kind: CauseKind| line.causes.iter().find(|it| it.kind == kind.name()).map(|it| it.text.clone());
    Ok(Sample {
        seed: line.seed,
        values,
        tiers,
        reachable,
        passed: line.passed,
        incomplete: line.incomplete || !line.warnings.is_empty(),
        early_answer: text_of(CauseKind::EarlyAnswer),
        skipped_fault: text_of(CauseKind::SkippedFault),
        main_cause: line.causes.first().map_or_else(|| line.errors.join("; "), |it| it.text.clone()),
        has_excuse: line.excused,
        no_recovery: text_of(CauseKind::NoRecovery),
        violation: violation.or_else(|| not_linearizable.then(|| "not linearizable".to_owned())),
        doomed: line.doomed,
        request_latency: latency,
        outages: outages?,
        json: None,
        history: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::show::golden;
    use crate::trace::results;

    fn read(text: &str) -> Result<Vec<Sweep>, String> {
        let mut played = RunResults::default();
        played.read(text.as_bytes()).map(|()| played.sweeps)
    }

    #[test]
    fn what_is_written_of_a_run_is_the_same_sample_when_it_is_read() {
        let report = golden::report();
        let command = "./run unreliable-3 --seed 2001";
        let line = results::json_line(&report, false, command, Some("it broke"));
        let [sweep] = &read(&line).unwrap()[..] else { panic!("one config") };
        let [sample] = &sweep.samples[..] else { panic!("one run") };
        let expected = Sample {
            violation: Some("it broke".to_owned()),
            // `reachable` has the grades that ideal replicas would have earned. Reading the file replaces such a grade
            // by the actual one if that is better.
            reachable: std::array::from_fn(|at| report.verdict.reachable[at].min(report.verdict.tiers[at])),
            ..Sample::of(&report, None)
        };
        assert_eq!(format!("{sample:?}"), format!("{expected:?}"));
        assert_eq!(sweep.config, "unreliable-3");
        assert_eq!(sweep.benchmarks, report.config.benchmarks);
        assert_eq!(sweep.command, "./run unreliable-3");
        let way = RunMode { is_virtual: false, jobs: 6007 };
        assert_eq!(sweep.run_mode, way);
    }

    #[test]
    fn a_run_that_a_panic_ended_counts_and_one_of_an_older_version_is_read() {
        let config = golden::report().config;
        let panic = results::json_line_of_panic(&config, 3, "./run x --virtual --seed 3", Some("stopped"));
        let sweeps = read(&panic).unwrap();
        assert_eq!(sweeps[0].violations().collect::<Vec<_>>(), [(3, "stopped")]);
        assert_eq!(sweeps[0].failed(), 1);
        assert_eq!(sweeps[0].benchmarks, config.benchmarks);
        let (back, played) = (&sweeps[0].samples[0], Sample::of_panic(3, String::new()));
        assert_eq!((back.tiers, back.reachable), (played.tiers, played.reachable));
        let old = r#"{"config":"c","seed":1,"passed":true,"linearizable":false,"metrics":{"total_msgs":7},"tiers":{"total_msgs":0}}"#;
        let sweeps = read(old).unwrap();
        assert_eq!(sweeps[0].samples[0].values, [Some(7.0), None, None, None]);
        assert_eq!(sweeps[0].violations().count(), 1);
        let lost = (0..4).map(|metric| sweeps[0].lost_tiers(metric));
        assert_eq!(lost.sum::<f64>(), 0.0, "what is not known was not lost");
    }

    #[test]
    fn a_file_without_results_is_refused() {
        assert_eq!(read("").unwrap_err(), "it contains no results");
    }

    #[test]
    fn what_is_no_result_is_named_with_its_line() {
        let good = r#"{"config":"c","seed":1,"passed":true}"#;
        let with = |more: &str| good.replace('}', &format!(",{more}}}"));
        for (line, said) in [
            ("{", "line 2: not the result of a run: EOF while parsing an object"),
            ("7", "line 2: not the result of a run: invalid type: integer `7`, expected struct Line"),
            ("{}", "line 2: not the result of a run: missing field `config`"),
            (&with(r#""outages_ms":[-1]"#), "line 2: -1.0 is not a time in milliseconds"),
            (&with(r#""outages_ms":[1e300]"#), "line 2: 1e300 is not a time"),
            (&with(r#""jobs":2"#), "line 2: c was run differently before: `c`, 1 at a time; here `c`, 2 at a time"),
            (&"x".repeat(2 << 20), "line 2: longer than 1048576 bytes"),
        ] {
            let found = read(&format!("{good}\n{line}\n")).expect_err(said);
            assert!(found.starts_with(said), "{found}");
        }
    }
}
