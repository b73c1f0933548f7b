// Prints how many bytes a browser downloads for the client. The size is reported and has no limit, so that nobody
// shortens the source for it. Update the figure at the top of README.md when it no longer matches.
import { readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';

const code = readFileSync(new URL('dist/index.js', import.meta.url));
console.log(`dist/index.js: ${code.length} bytes, ${gzipSync(code, { level: 9 }).length} bytes gzipped`);
