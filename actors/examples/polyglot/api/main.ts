// The front of the app, in AssemblyScript.
import { Bucket, Request, bytesOf, respond, returned, textAt } from './bindings';

export { cabi_realloc } from './bindings';

@external('app:actors/in-go', 'visit')
declare function visit(path: ArrayBuffer, len: i32, returned: usize): void;

const NAME_LEN_MAX = 100;

export function handle(handle: i32, to: i32): void {
  const request = new Request(handle);
  const route = `${request.method()} ${request.path()}`;
  if (route == 'GET /') {
    respond(to, 200, 'Hello from AssemblyScript\n');
  } else if (route == 'POST /visits') {
    const name = request.text(NAME_LEN_MAX);
    if (name === null) return respond(to, 400, `Send a name of at most ${NAME_LEN_MAX} bytes in UTF-8.\n`);
    const path = bytesOf(`${name} visited AssemblyScript`);
    visit(path, path.byteLength, returned);
    const whole = textAt(0) + '\n';
    new Bucket('default').set('last', whole);
    respond(to, 200, whole);
  } else if (route == 'GET /visits/last') {
    const last = new Bucket('default').get('last');
    respond(to, last === null ? 404 : 200, last === null ? 'There was no visit yet.\n' : last);
  } else {
    respond(to, 404, 'Use GET /, POST /visits or GET /visits/last.\n');
  }
}
