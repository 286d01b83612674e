// A NestJS microservice, and a client that sends it an event with emit() and a request with send().

require("reflect-metadata");
const assert = require("node:assert/strict");
const { Controller, Module } = require("@nestjs/common");
const { NestFactory } = require("@nestjs/core");
const { ClientProxyFactory, EventPattern, MessagePattern, Transport } = require("@nestjs/microservices");
const { firstValueFrom, ReplaySubject } = require("rxjs");

/** @type {ReplaySubject<string>} */
const orders = new ReplaySubject();

class Shop {
  /** @param {string} order */
  ordered(order) {
    orders.next(order);
  }

  /** @param {number[]} numbers */
  sum(numbers) {
    return numbers.reduce((total, number) => total + number);
  }
}

class ShopModule {}

// JavaScript has no decorator syntax, so these calls apply the decorators.
const methods = Object.getOwnPropertyDescriptors(Shop.prototype);
EventPattern("ordered")(Shop.prototype, "ordered", methods.ordered);
MessagePattern("sum")(Shop.prototype, "sum", methods.sum);
Controller()(Shop);
Module({ controllers: [Shop] })(ShopModule);

/** @param {string} url */
async function main(url) {
  const options = { urls: [url], queue: "shop" };
  const service = await NestFactory.createMicroservice(ShopModule, { transport: Transport.RMQ, options });
  await service.listen();
  const client = ClientProxyFactory.create({ transport: Transport.RMQ, options });

  await firstValueFrom(client.emit("ordered", "tea"));
  assert.equal(await firstValueFrom(orders), "tea");
  assert.equal(await firstValueFrom(client.send("sum", [1, 2, 3])), 6);

  await client.close();
  await service.close();
}

main(process.argv[2]);
