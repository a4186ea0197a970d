// Turns the loads of single keys that begin in one turn of the event loop into one call of a bulk loader.

export class Batcher<Id, Value> {
  #open?: { ids: Id[]; values: Promise<ReadonlyMap<Id, Value>> };

  constructor(private readonly loader: (ids: Id[]) => ReadonlyMap<Id, Value> | PromiseLike<ReadonlyMap<Id, Value>>) {}

  /** The id in whose asynchronous context the next call of the loader runs, if a batch is open. */
  get leader(): Id | undefined {
    return this.#open?.ids[0];
  }

  async load(id: Id): Promise<Value | undefined> {
    const batch = (this.#open ??= this.#begin());
    batch.ids.push(id);
    return (await batch.values).get(id);
  }

  #begin() {
    const ids: Id[] = [];
    const values = new Promise(setImmediate).then(async () => {
      this.#open = undefined;
      const found = await this.loader(ids);
      if (typeof found?.get !== "function") throw new TypeError("a bulk loader must return a Map by id");
      return found;
    });
    return { ids, values };
  }
}
