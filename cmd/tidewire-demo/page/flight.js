// Flight mode takes the network away from the client. A pause would not do, because the client ends that when its page
// is shown again.
import { $ } from './dom.js';
import { keepField } from './storage.js';

keepField('flight');

export const isInFlight = () => $('flight').checked;

export class FlightSocket extends WebSocket {
  /**
   * @param {string} url
   * @param {string} protocol
   */
  constructor(url, protocol) {
    if (isInFlight()) throw new Error('flight mode');
    super(url, protocol);
  }
}
