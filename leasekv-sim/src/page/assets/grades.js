// The words for a run's verdict and grades, which are the same on its page and in the index of a suite.
L.METRICS = { total_msgs: "messages between replicas", failures: "failures", duplicates: "duplicates", median_latency: "median latency" };

// Returns the class and the text of a verdict. An `incomplete` run has ended early, but is judged.
L.verdict = ({ violated, interrupted, excused, passed, incomplete }) => {
  const more = incomplete ? ", INCOMPLETE" : "";
  if (violated) return ["bad", `✗ VIOLATION${more}`];
  if (interrupted) return ["bad", "‖ INTERRUPTED"];
  if (excused) return ["excused", `EXCUSED${more}`];
  return passed ? ["good", `✓ PASSED${more}`] : ["bad", `✗ FAILED${more}`];
};

// Returns a metric's `value` and `grade` as texts, and the `style` of the grade. Only a run that earns credit has grades.
L.graded = ({ metrics, tiers, passed, excused }, key) => {
  const TIERS = ["Bonus!", "Full credit", "Partial credit", "No credit"];
  const [number, tier] = [metrics?.[key], tiers?.[key]];
  const value = number === null || number === undefined ? "–" : key === "median_latency" ? L.duration(number * 1e9) : String(number);
  return passed || excused ? { value, grade: TIERS[tier] ?? "", style: `tier tier-${tier}` } : { value, grade: "not judged", style: "tier" };
};
