// The official producer as it comes: five batches in flight, over as many connections, so that they overtake
// each other. What is refused for coming too early it sends again, once those before it have their answers.
//
// Arguments: URL of the stream, how many numbers to append. Prints what became of the batches.
import { DurableStream, IdempotentProducer } from "@durable-streams/client"

const [url, count] = process.argv.slice(2)
const handle = await DurableStream.create({ url, contentType: "application/json", warnOnHttp: false })

let flying = 0
const said = { sent: 0, together: 0, redirected: 0, early: 0, unheld: 0, errors: [] }
const counted = async (target, options) => {
  said.sent += 1
  flying += 1
  said.together = Math.max(said.together, flying)
  try {
    const start = performance.now()
    const answer = await fetch(target, options)
    if (answer.redirected) said.redirected += 1
    if (answer.status === 409) said.early += 1
    // The server holds an out-of-order batch for 200 ms before it rejects it.
    if (answer.status === 409 && performance.now() - start < 200) said.unheld += 1
    return answer
  } finally {
    flying -= 1
  }
}
// Batches of a few numbers, so that there are many.
const producer = new IdempotentProducer(handle, "pipelined", {
  fetch: counted,
  maxBatchBytes: 16,
  onError: (error) => said.errors.push(String(error)),
})
for (let number = 0; number < Number(count); number++) producer.append(String(number))
await producer.flush()
await producer.close()
console.log(JSON.stringify(said))
