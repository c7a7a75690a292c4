// The test that check.js runs in each project.
/* global expect, jest, test */
const { once } = require("node:events")
const { request } = require("node:http")
const { startServer } = require("headwater")

jest.setTimeout(60_000)

test.each(["useRealTimers", "useFakeTimers"])("serves after %s", async (timers) => {
  jest[timers]()
  const starting = startServer()
  if (timers === "useFakeTimers") jest.runAllTimers()
  const server = await starting
  const [response] = await once(request(`${server.url}/a`, { method: "PUT", agent: false }).end(), "response")
  expect(response.resume().statusCode).toBe(201)
  expect(Object.keys(server)).toEqual(["url", "adminUrl", "log", "stop"])
  await server.stop()
})

test("explains a failed start", async () => {
  await expect(startServer({ flags: ["--unknown"] })).rejects.toThrow(/cannot start Headwater: it exited.*--unknown/s)
})
