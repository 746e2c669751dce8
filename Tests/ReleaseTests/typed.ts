// A program that test_release.py compiles against the installed package. Each marked line must be a type error.
import { bytes, Client, KVMap, RefusedError, sessionStore, text } from "kvd-client";
import { startServer } from "kvd-client/testing";

export async function main(kv: Client): Promise<unknown[]> {
  const users = kv.map<{ name: string }>("users");
  const name: string | undefined = (await users.get("42"))?.name;
  const sums: [number, bigint] = [await users.increment("n"), await users.increment("n", 1n)];
  const note: string | undefined = await kv.map("notes", text).get("today");
  for await (const change of users.changes()) if (change.type === "set") change.value.name.trim();
  await users.handle<number>("add", (request) => request.body.toFixed());
  kv.on("disconnect", (address, reason) => address.concat(reason));
  await users.handle((request) => request.type.trim());
  for await (const { cursor } of users.changes({ tracksKeys: true })) users.changes({ from: cursor });
  const files = kv.map("files", bytes);
  const plain: KVMap<Uint8Array>[] = [files, kv.map<Uint8Array>("files", bytes)];
  await files.set("a", new Uint8Array(plain.length));
  (await files.take("a"))?.toString("hex");
  await (await users.lock("door"))[Symbol.asyncDispose]();
  const client: Client = await (await startServer()).connect({ idempotent: false });
  await client.ping();
  // @ts-expect-error
  await files.set("a", "text");
  // @ts-expect-error
  new RefusedError(403, "No.").code === "forbiden";
  // @ts-expect-error
  await users.set("42", { name: 1 });
  // @ts-expect-error
  await users.get("42", { read: "newest" });
  return [name, sums, note, new RefusedError(403, "No.").status, sessionStore({ Store: Map }, users).destroy];
}
