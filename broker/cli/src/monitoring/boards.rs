//! The table of boards, as the JSON that Grafana imports.

use serde::Deserialize;
use serde_json::{Value, json};

/// The width of Grafana's grid.
const COLUMNS: u32 = 24;

#[derive(Deserialize)]
struct Table {
    board: Vec<Board>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Board {
    name: String,
    title: String,
    choice: Option<Choice>,
    panel: Vec<Panel>,
}

/// A menu with the values that `label` has in `metric`.
#[derive(Deserialize)]
struct Choice {
    label: String,
    metric: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Panel {
    title: String,
    query: String,
    unit: Option<String>,
    legend: Option<String>,
    #[serde(default)]
    alarms: bool,
}

/// Returns each board with its id.
pub(super) fn all() -> Result<Vec<(String, Value)>, toml::de::Error> {
    let table: Table = toml::from_str(include_str!("boards.toml"))?;
    Ok(table.board.iter().map(board).collect())
}

fn source() -> Value {
    json!({"type": "prometheus", "uid": "${source}"})
}

fn board(board: &Board) -> (String, Value) {
    let mut variables = vec![
        json!({"name": "source", "label": "Data source", "type": "datasource", "query": "prometheus"}),
        json!({"name": "job", "label": "Cluster", "type": "query", "datasource": source(), "refresh": 2,
               "query": "label_values(millrace_build_info, job)"}),
    ];
    variables.extend(board.choice.iter().map(|Choice { label, metric }| {
        json!({"name": label, "type": "query", "datasource": source(), "refresh": 2, "sort": 1,
               "query": format!("label_values({metric}{{job=\"$job\"}}, {label})"),
               "multi": true, "includeAll": true, "allValue": ".*", "current": {"text": "All", "value": "$__all"}})
    }));
    let mut x = 0;
    let mut y = 0;
    let mut panels = Vec::new();
    for (id, one) in (1..).zip(&board.panel) {
        let (w, h) = if one.legend.is_some() { (COLUMNS / 2, 8) } else { (COLUMNS / 4, 4) };
        panels.push(panel(one, id, &json!({"x": x, "y": y, "w": w, "h": h})));
        (x, y) = if x + w < COLUMNS { (x + w, y) } else { (0, y + h) };
    }
    let uid = format!("millrace-{}", board.name);
    let document = json!({
        "uid": uid, "title": format!("Millrace / {}", board.title), "tags": ["millrace"], "schemaVersion": 39,
        "time": {"from": "now-6h", "to": "now"}, "refresh": "30s", "graphTooltip": 1,
        "links": [{"type": "dashboards", "tags": ["millrace"], "includeVars": true, "keepTime": true}],
        "templating": {"list": variables}, "panels": panels,
    });
    (uid, document)
}

fn panel(panel: &Panel, id: u32, place: &Value) -> Value {
    let mut steps = vec![json!({"color": if panel.alarms { "green" } else { "text" }, "value": null})];
    steps.extend(panel.alarms.then(|| json!({"color": "red", "value": 1})));
    json!({
        "id": id, "title": panel.title, "type": if panel.legend.is_some() { "timeseries" } else { "stat" },
        "gridPos": place, "datasource": source(),
        "targets": [{"refId": "A", "expr": panel.query, "legendFormat": panel.legend.as_deref().unwrap_or_default()}],
        "fieldConfig": {"overrides": [], "defaults": {
            "unit": panel.unit.as_deref().unwrap_or("none"), "min": 0,
            "thresholds": {"mode": "absolute", "steps": steps},
        }},
    })
}
