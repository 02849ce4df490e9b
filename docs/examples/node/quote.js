import { call, close } from './weft.js';

const lines = [{ product: 'rug', 'unit-price-cents': 1200, quantity: 2 }];
const offer = await call('default/shop/pricing', 'shop:api/pricing@0.1.0', 'quote', lines);
console.log(`${offer['total-cents']} cents`);
await close();
