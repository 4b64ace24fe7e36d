import pytest
from shop import create_app


@pytest.fixture
def shop(raftkv_node):
    app = create_app()
    yield app.test_client()
    app.extensions["raftkv"].close()


def test_a_seat_is_sold_once(shop, raftkv_client):
    assert shop.post("/seats/12a", data={"buyer": "alice"}).status_code == 201
    assert shop.post("/seats/12a", data={"buyer": "bob"}).status_code == 409
    assert shop.get("/seats/12a").json == {"buyer": "alice"}
    assert raftkv_client.get_json("shop/sold") == 1


@pytest.fixture
def closed(raftkv_client):
    raftkv_client.set_json("shop/settings/open", False)


def test_a_closed_shop_sells_nothing(closed, shop):
    assert shop.post("/seats/12a", data={"buyer": "alice"}).status_code == 403
