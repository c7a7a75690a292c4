-- wrk script: appends to /s0, /s1 and so on in turn. The arguments are the number of streams, the first,
-- another pattern for their names, and the KiB per append.
local requests, turn = {}, 0

function init(args)
  turn = tonumber(args[2] or 0)
  wrk.headers["Content-Type"] = "application/octet-stream"
  wrk.body = ("0123456789abcdef"):rep(64 * tonumber(args[4] or 1))
  for number = 1, tonumber(args[1]) do
    requests[number] = wrk.format("POST", (args[3] or "/s%d"):format(number - 1))
  end
end

function request()
  turn = turn % #requests + 1
  return requests[turn]
end

function done(summary, latency)
  local errors = 0
  for _, count in pairs(summary.errors) do
    errors = errors + count
  end
  print(('{"requests":%d,"rate":%f,"p50_ms":%f,"p99_ms":%f,"errors":%d}'):format(
    summary.requests, summary.requests / summary.duration * 1e6,
    latency:percentile(50) / 1e3, latency:percentile(99) / 1e3, errors))
end
