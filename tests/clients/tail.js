// A reader of JSON with the official TypeScript client, as an application has one: the client comes again by
// itself when an answer ends, and when one breaks the reader goes on from the last offset.
//
// `how`: the client's `stream`, the URL, `live`, and maybe a `fetch`. `take` gets each batch once; `broke` is
// called when a connection broke.
export async function tail({ stream, ...how }, take, broke) {
  let offset = "-1"
  let closed = false
  while (!closed) {
    // The client may deliver a batch after reporting an error. The next request reads that batch again.
    let failed = false
    try {
      const response = await stream({ ...how, offset, json: true, warnOnHttp: false })
      await new Promise((resolve, reject) => {
        response.subscribeJson((batch) => {
          if (failed) return
          take(batch)
          offset = batch.offset
          closed = batch.streamClosed
          if (closed) resolve()
        })
        // Of a closed stream the client says so before it hands out the last batch.
        response.closed.then(() => response.streamClosed || resolve(), reject)
      })
    } catch {
      failed = true
      await broke()
    }
  }
}
