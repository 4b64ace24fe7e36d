use raftkv_client::testing::Node;

use super::*;

type Outcome = Result<(), Box<dyn std::error::Error>>;

async fn book_for(app: &App, name: &str) -> Result<StatusCode, StatusCode> {
    let booking = Booking { name: name.into() };
    book(State(app.clone()), Path("12a".into()), Json(booking)).await
}

async fn a_seat_is_sold_once() -> Outcome {
    let node = Node::start()?;
    let app = App::new(node.client().build()?).await?;
    assert_eq!(book_for(&app, "alice").await, Ok(StatusCode::CREATED));
    assert_eq!(book_for(&app, "bert").await, Err(StatusCode::CONFLICT));
    let shown = show(State(app), Path("12a".into())).await;
    assert_eq!(shown.map(|booking| booking.0.name), Ok("alice".into()));
    Ok(())
}

async fn nothing_is_sold_after_sales_have_closed() -> Outcome {
    let node = Node::start()?;
    let app = App::new(node.client().build()?).await?;
    let revision = app.client.set("config/sales", "closed").await?;
    app.config.reached(revision).await?;
    assert_eq!(book_for(&app, "alice").await, Err(StatusCode::FORBIDDEN));
    Ok(())
}
