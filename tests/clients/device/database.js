// Copies the client's IndexedDB database to JSON and back. Both functions run in a page, and use none of the client's code.

async function dumpDatabase(name) {
  const resultOf = (request) =>
    new Promise((resolve) => request.addEventListener("success", () => resolve(request.result)));
  const database = await resultOf(indexedDB.open(name));
  const stores = [];
  for (const storeName of database.objectStoreNames) {
    const store = database.transaction(storeName).objectStore(storeName);
    const [keys, values] = await Promise.all([store.getAllKeys(), store.getAll()].map(resultOf));
    if (store.indexNames.length > 0) throw new Error(`the dump would lack the indexes of ${storeName}`);
    const records = keys.map((key, at) => ({ key, value: values[at] }));
    stores.push({ name: storeName, keyPath: store.keyPath, autoIncrement: store.autoIncrement, records });
  }
  database.close();
  return { name, version: database.version, stores };
}

async function loadDatabase({ name, version, stores }) {
  const opening = indexedDB.open(name, version);
  opening.onupgradeneeded = () => {
    for (const { name, keyPath, autoIncrement, records } of stores) {
      const store = opening.result.createObjectStore(name, { keyPath, autoIncrement });
      for (const { key, value } of records) store.add(value, keyPath === null ? key : undefined);
    }
  };
  await new Promise((resolve) => opening.addEventListener("success", resolve));
  opening.result.close();
}

module.exports = { dumpDatabase, loadDatabase };
