//! Uploaded prompts.

use holdline_model::access::AccessRole::Operator;

use super::*;

#[tokio::test]
async fn a_prompt_is_stored_in_chunks_and_only_its_tenant_sees_it() {
    let cluster = TestCluster::of(1);
    let secret = cluster.grant("own", Operator, Some("acme"));
    let own = async |line: &str| send_as(&cluster, &secret, request(line)).await;
    let file = format!("RIFF....WAVE{}", "0123456789".repeat(20_000));
    assert_eq!(own(&format!("PUT /v1/prompts/menu {file}")).await.json()["bytes"], file.len());
    assert_eq!(put(&cluster, "/v1/prompts/closed", "ID3").await.json()["tenant"], "default");
    let stored = own("GET /v1/prompts/menu").await;
    assert!(stored.body == file && stored.headers["content-type"] == "audio/wav");
    assert_eq!(own("GET /v1/prompts").await.json()["items"].as_array().unwrap().len(), 1);
    let next = get(&cluster, "/v1/prompts?limit=1").await.json()["next"].clone();
    assert_eq!(next, "default/closed");
    let page = get(&cluster, "/v1/prompts?cursor=default/closed").await.json();
    assert_eq!(page["items"][0]["name"], "closed");
    for (line, status) in [
        ("GET /v1/prompts/closed".to_owned(), 404),
        ("GET /v1/prompts/closed?tenant=default".to_owned(), 403),
        ("PUT /v1/prompts/closed?tenant=default ID3".to_owned(), 403),
        ("DELETE /v1/prompts/closed?tenant=default&yes=true".to_owned(), 403),
        ("PUT /v1/prompts/menu <html>".to_owned(), 400),
        ("PUT /v1/prompts/a:b ID3".to_owned(), 400),
        (format!("PUT /v1/prompts/menu ID3{}", "x".repeat(holdline_api::MAX_PROMPT_BYTES)), 413),
    ] {
        assert_eq!(own(&line).await.status, status, "{line:.60}");
    }
    assert!(own("DELETE /v1/prompts/menu").await.problem().needs_confirmation());
    assert_eq!(own("DELETE /v1/prompts/menu?yes=true").await.status, 204);
    assert_eq!(own("GET /v1/prompts/menu").await.status, 404);
    assert_eq!(put(&cluster, "/v1/prompts/a?tenant=unknown", "ID3").await.status, 400);
}
