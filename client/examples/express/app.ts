import express, { type ErrorRequestHandler, type Express } from 'express';
import { ConditionFailed, RaftkvError, type Client } from 'raftkv';

export async function createApp(client: Client): Promise<Express> {
  // The mirror lives as long as the client. Reading it costs no request.
  const config = await client.mirror({ prefix: 'config/' });
  const app = express().use(express.json());

  app.put('/seats/:seat', async (request, response) => {
    const name: unknown = request.body?.name;
    if (typeof name !== 'string') return response.status(400).json({ error: 'the body needs a name' });
    if (config.get('config/sales')?.text === 'closed') return response.status(403).json({ error: 'sales are closed' });
    // Revision 0 means that the key must not exist, so only one of two buyers gets the seat.
    await client.setJson(`seats/${request.params.seat}`, { name }, { ifRevision: 0n });
    return response.status(201).json({ name });
  });

  app.get('/seats/:seat', async (request, response) => {
    const booking = await client.getJson(`seats/${request.params.seat}`);
    return booking ? response.json(booking) : response.status(404).json({ error: 'the seat is free' });
  });

  app.get('/readyz', (_, response) => {
    config.view(); // throws if the mirror is closed or refused
    response.sendStatus(config.ageMs < 30_000 ? 200 : 503);
  });

  return app.use(answerError);
}

const answerError: ErrorRequestHandler = (error, _, response, next) => {
  if (error instanceof ConditionFailed) return response.status(409).json({ error: 'the seat is taken' });
  if (!(error instanceof RaftkvError)) return next(error);
  console.error(error);
  if (error.maybeApplied) return response.status(504).json({ error: 'look at the seat before you try again' });
  return response.status(503).json({ error: 'nothing was changed; try again later' });
};
