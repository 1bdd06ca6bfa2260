//! The number table: confirmation, tenants, concurrent changes, and the guards of what it refers to.

use holdline_model::access::AccessRole::Operator;

use super::*;

const FILE: &str = "+49301XX,,pbx:alice@example.com\n+4940100,,trunk:carrier-a\n";

async fn import(cluster: &TestCluster, file: &str) -> TestResponse {
    run(cluster, &format!("PATCH /v1/numbers {file}")).await
}

async fn exported(cluster: &TestCluster) -> Vec<String> {
    get(cluster, "/v1/numbers/export").await.body.lines().skip(1).map(str::to_owned).collect()
}

#[tokio::test]
async fn a_file_is_rejected_as_a_whole_and_rerouting_needs_confirmation() {
    let cluster = TestCluster::of(1);
    assert_eq!(import(&cluster, FILE).await.json()["added"], 101);
    let before = exported(&cluster).await;
    let stolen =
        import(&cluster, "+4950100,,trunk:carrier-a\n+4930150,,trunk:carrier-a").await.problem();
    assert_eq!(
        stolen.detail,
        "line 2: +4930150 belongs to tenant \"acme\": to move it, remove it first"
    );
    let to_carrier = import(&cluster, "+4940100,,trunk:a").await.problem();
    assert!(to_carrier.detail.contains("trunk:a is a carrier"), "{}", to_carrier.detail);
    let rerouted = import(&cluster, "+4940100,default,number:+4970100").await;
    assert!(rerouted.problem().needs_confirmation());
    assert!(run(&cluster, "DELETE /v1/numbers/+49301XX").await.problem().needs_confirmation());
    let planned = run(&cluster, "DELETE /v1/numbers/+49301XX?dry_run=true").await;
    assert_eq!(planned.json()["removed"], 100);
    assert_eq!(exported(&cluster).await, before);
    assert_eq!(run(&cluster, "DELETE /v1/numbers/+4930150?yes=true").await.status, 200);
    let page = get(&cluster, "/v1/numbers?limit=1&target=user:alice@example.com").await.json();
    assert_eq!((&page["items"][0]["count"], &page["next"]), (&json!(50), &json!("4930151")));
    let page = get(&cluster, "/v1/numbers?cursor=4930151&tenant=acme").await.json();
    assert_eq!((&page["items"][0]["count"], &page["next"]), (&json!(49), &Value::Null));
}

#[tokio::test]
async fn a_tenant_sees_and_reroutes_only_its_own_numbers() {
    let cluster = TestCluster::of(1);
    import(&cluster, FILE).await;
    let secret = cluster.grant("own", Operator, Some("acme"));
    let body = r#"{"target": "user:alice@example.com"}"#;
    for (line, status) in [
        (format!("PUT /v1/numbers/+4930117?yes=true {body}"), 200),
        (format!("PUT /v1/numbers/+4940100?yes=true {body}"), 422),
        (format!("PUT /v1/numbers/+4950100?yes=true {body}"), 422),
        ("GET /v1/numbers/+4940100".to_owned(), 404),
        ("GET /v1/numbers".to_owned(), 200),
        ("GET /v1/numbers/export".to_owned(), 200),
    ] {
        let response = send_as(&cluster, &secret, request(&line)).await;
        assert_eq!(response.status, status, "{line}: {}", response.body);
        assert!(!response.body.contains("default"), "{line}: {}", response.body);
    }
}

#[tokio::test]
async fn a_user_or_trunk_that_numbers_route_to_is_not_removed_by_accident() {
    let cluster = TestCluster::of(1);
    assert_eq!(
        run(&cluster, r#"PUT /v1/trunks/office {"address": "192.0.2.77", "role": "customer"}"#)
            .await
            .status,
        200
    );
    import(&cluster, &FILE.replace("carrier-a", "office")).await;
    let moved = r#"PUT /v1/users/alice@example.com {"password": "correct horse", "replace": true, "tenant": "default"}"#;
    for line in ["DELETE /v1/users/alice@example.com", moved] {
        assert!(run(&cluster, line).await.problem().detail.contains("+4930100..+4930199"));
    }
    for line in ["DELETE /v1/trunks/office", r#"PATCH /v1/trunks/office {"tenant": "acme"}"#] {
        let detail = run(&cluster, line).await.problem().detail;
        assert!(detail.contains("calls to its 1 number fail"), "{line}: {detail}");
    }
}

#[tokio::test]
async fn changes_beside_an_import_are_all_kept() {
    let cluster = TestCluster::of(1);
    let file: String =
        (0..20_000).map(|index| format!("+4960{:06},,trunk:carrier-a\n", 2 * index)).collect();
    let lines = (0..8).map(|index| {
        format!(
            r#"PUT /v1/numbers/+4960{:06} {{"target": "trunk:carrier-a"}}"#,
            4_001 + 4_000 * index
        )
    });
    let lines: Vec<_> = [format!("PATCH /v1/numbers {file}")].into_iter().chain(lines).collect();
    for response in join_all(lines.iter().map(|line| run(&cluster, line))).await {
        assert_eq!(response.status, 200, "{}", response.body);
    }
    assert_eq!(exported(&cluster).await.len(), 20_008);
}

#[tokio::test]
async fn a_tenant_gives_its_own_number_a_list_of_its_own_targets() {
    let cluster = TestCluster::of(1);
    import(&cluster, FILE).await;
    let secret = cluster.grant("own", holdline_model::access::AccessRole::Admin, Some("acme"));
    let put = |body: &str| format!("PUT /v1/numbers/+4930117?yes=true {body}");
    for (line, is_accepted) in [
        (put(r#"{"targets": ["user:alice@example.com", "+4915112345678"]}"#), true),
        (put(r#"{"targets": ["user:alice@example.com", "trunk:carrier-a"]}"#), false),
        (put(r#"{"targets": ["+4915112345678", "user:alice@example.com"]}"#), false),
        (put(r#"{"targets": ["+4915112345678"], "tenant": "default"}"#), false),
        (put(r#"{"targets": []}"#), false),
        ("DELETE /v1/numbers/+4930117?yes=true".to_owned(), false),
        ("PATCH /v1/numbers +4950100,acme,+4915112345678".to_owned(), false),
    ] {
        let response = send_as(&cluster, &secret, request(&line)).await;
        assert_eq!(response.status == 200, is_accepted, "{line}: {}", response.body);
    }
    let page = get(&cluster, "/v1/numbers?tenant=acme&target=number:%2B4915112345678").await.json();
    let targets = json!(["user:alice@example.com", "number:+4915112345678"]);
    assert_eq!((&page["items"][0]["targets"], &page["items"][1]), (&targets, &Value::Null));
    let again = import(&cluster, &exported(&cluster).await.join("\n")).await.json();
    assert_eq!((&again["changed"], &again["unchanged"]), (&json!(0), &json!(101)));
}
