//! Checks that the Prometheus rules and Grafana dashboards in `deploy/` use only declared metrics
//! and labels.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use holdline_metrics::MetricKind;
use serde_json::Value;

use super::{all_metrics, workspace};

/// Maps each series name to its labels.
type SeriesLabels = BTreeMap<String, BTreeSet<String>>;

fn deploy(path: &str) -> PathBuf {
    workspace().join("deploy").join(path)
}

fn scraped() -> SeriesLabels {
    let series = all_metrics().flat_map(|metric| match metric.kind {
        MetricKind::Histogram(_) => vec![
            (format!("{}_bucket", metric.name), [metric.labels, &["le"]].concat()),
            (format!("{}_sum", metric.name), metric.labels.to_vec()),
        ],
        MetricKind::Counter | MetricKind::Gauge => {
            vec![(metric.name.to_owned(), metric.labels.to_vec())]
        }
    });
    let whole = |own: Vec<&str>| {
        own.into_iter().chain(["job", "instance", "cluster"]).map(str::to_owned).collect()
    };
    series.chain([("up".to_owned(), Vec::new())]).map(|(name, own)| (name, whole(own))).collect()
}

/// Returns the labels of all series in a query, or the first word that is not a known series, label
/// or PromQL keyword.
fn labels(query: &str, known: &SeriesLabels) -> Result<BTreeSet<String>, String> {
    const PROMQL: &str = "absent and by ceil count histogram_quantile increase label_values max min offset on or \
        rate sum time topk unless vector without";
    let unquoted = query.split('"').step_by(2);
    let words =
        unquoted.flat_map(|part| part.split(|c: char| !c.is_alphanumeric() && !"_:$".contains(c)));
    let mut words = words.filter(|word| word.starts_with(char::is_alphabetic));
    let labels: BTreeSet<_> =
        words.clone().filter_map(|word| known.get(word)).flatten().cloned().collect();
    let is_known = |word: &str| {
        known.contains_key(word)
            || labels.contains(word)
            || PROMQL.split(' ').any(|keyword| keyword == word)
    };
    words.find(|word| !is_known(word)).map_or(Ok(labels), |word| Err(word.to_owned()))
}

#[test]
fn rules_and_dashboards_use_only_declared_metrics_and_labels() {
    let read = |path| std::fs::read_to_string(path).unwrap();
    let rules = read(deploy("prometheus/rules.yml"));
    let tests = read(deploy("prometheus/rules_test.yml"));
    let mut known = scraped();
    let mut record = None;
    let mut queries = 0;
    assert_eq!(labels("rate(holdline_gone_total[5m])", &known), Err("holdline_gone_total".into()));
    assert_eq!(labels("holdline_bans_active{trunk=\"a\"}", &known), Err("trunk".into()));
    for (key, value) in rules.lines().filter_map(|line| line.trim().split_once(": ")) {
        match key {
            "- record" => record = Some(value.to_owned()),
            "- alert" => assert!(tests.contains(&format!("\"{value}\"")), "{value} has no test"),
            "expr" => {
                let labels = labels(value, &known).expect(value);
                known.extend(record.take().map(|name| (name, labels)));
                queries += 1;
            }
            _ => {}
        }
    }
    for file in std::fs::read_dir(deploy("grafana")).unwrap() {
        let board: Value = serde_json::from_str(&read(file.unwrap().path())).unwrap();
        let list = |value: &Value| value.as_array().unwrap().clone();
        let variables = list(&board["templating"]["list"])
            .into_iter()
            .filter(|variable| variable["type"] == "query");
        for one in
            list(&board["panels"]).iter().flat_map(|panel| list(&panel["targets"])).chain(variables)
        {
            let text = |key: &str| one[key].as_str().unwrap_or("");
            let placeholders = text("legendFormat").split("{{").skip(1);
            let mut parts: Vec<_> =
                placeholders.filter_map(|rest| rest.split("}}").next()).collect();
            parts.extend([text("expr"), text("query")]);
            let query = parts.join(" ");
            assert!(!labels(&query, &known).expect(&query).is_empty(), "{one}");
            queries += 1;
        }
    }
    assert!(queries > 50, "{queries}");
}
