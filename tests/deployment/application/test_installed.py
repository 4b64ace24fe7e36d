"""A test of an application that has installed `raftkv[server]`, and has no server on its PATH."""


def test_the_fixture_finds_its_server(raftkv_client):
    raftkv_client.set("greeting", "hello")
    assert raftkv_client.get("greeting").text == "hello"
