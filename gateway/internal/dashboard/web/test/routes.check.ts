// Requests that the type check must reject. This file is never run.
import { call, send } from "../src/api";
import { usePoll } from "../src/live";

const name = "db";
const misspelled = { max_iops: 1, max_ipos: 1 };
const nested = { name, role: "viewer", scope: { prefix: "a", quota: 1 } };

// @ts-expect-error unknown path
call("GET /v1/volume");
// @ts-expect-error wrong method
call("PUT /v1/volumes", {}, { name, size_bytes: 1 });
// @ts-expect-error missing path parameter
call("POST /v1/volumes/{name}/verify");
// @ts-expect-error missing path parameter
call("POST /v1/volumes/{name}/verify", {});
// @ts-expect-error unknown query parameter
usePoll("GET /v1/charts", { volumes: name });
// @ts-expect-error the route has no parameters
usePoll("GET /v1/cost", { name });
// @ts-expect-error only reads are polled
usePoll("POST /v1/drain");
// @ts-expect-error missing body
call("POST /v1/volumes");
// @ts-expect-error the route has no body
call("POST /v1/drain", {}, { name });
// @ts-expect-error missing field
call("POST /v1/volumes/{name}/rename", { name }, {});
// @ts-expect-error wrong type of a field
call("PATCH /v1/volumes/{name}", { name }, { max_iops: "1" });
// @ts-expect-error unknown field
call("PATCH /v1/volumes/{name}", { name }, misspelled);
// @ts-expect-error unknown nested field
call("POST /v1/tokens", {}, nested);
// @ts-expect-error an image is not JSON
send("PUT /v1/volumes/{name}/image", { name }, { name });
// @ts-expect-error unknown field of the reply
call("GET /v1/upgrade").then((upgrade) => upgrade.volumes);
